import { useList } from 'peat-mesh/react';
import type { SubmitEvent } from 'react';
import { inspections } from './mesh';
import { save } from './saving';

async function add(event: SubmitEvent<HTMLFormElement>) {
  event.preventDefault();
  const form = event.currentTarget;
  const title = String(new FormData(form).get('title')).trim();
  // Without this, a double click would add two inspections.
  form.inert = true;
  try {
    location.hash = `/${await save(inspections.create({ title }))}`;
    form.reset();
  } finally {
    form.inert = false;
  }
}

export function List({ selectedId }: { selectedId?: string }) {
  // Generated ids sort by time, so the newest inspection comes first.
  const page = useList(inspections, { descending: true });

  return (
    <nav className="list card" aria-label="Inspections">
      <form onSubmit={add} autoComplete="off">
        <input name="title" aria-label="New inspection" placeholder="What are you inspecting?" required />
        <button className="primary">Add</button>
      </form>
      {page?.total === 0 && (
        <p className="empty">
          <strong>No inspections yet</strong>
          Add the first one above. That works offline too.
        </p>
      )}
      <ul>
        {page?.documents.map(({ $id, $waiting, $hasConflicts, title, score, approved }) => (
          <li key={$id}>
            <a href={`#/${$id}`} aria-current={$id === selectedId}>
              <span>
                <strong>{title || 'Untitled'}</strong>
                <small>
                  {score === undefined ? 'No score yet' : `Score ${score}`}
                  {$waiting && ' · not sent yet'}
                </small>
              </span>
              {$hasConflicts && <span className="badge warn">Conflict</span>}
              {approved && <span className="badge good">Approved</span>}
            </a>
          </li>
        ))}
      </ul>
    </nav>
  );
}
