import type { Change } from 'peat-mesh';
import { useDocument } from 'peat-mesh/react';
import { Conflicts } from './Conflicts';
import { Checkbox, NumberField, TextField } from './Fields';
import { useLoaded } from './hooks';
import { type Inspection, inspections } from './mesh';
import { Photos } from './Photos';
import { save } from './saving';

/** Takes keyboard and screen reader users to the inspection that they have opened. */
function reveal(section: HTMLElement | null) {
  if (!section || section.contains(document.activeElement)) return;
  section.focus();
  scrollTo(0, 0);
}

export function Editor({ id }: { id: string }) {
  const inspection = useLoaded(useDocument(inspections, id));
  // There is no Save button. Each change is stored on the device, and sent when there is a connection.
  const update = (change: Change<Inspection>) => save(inspections.update(id, change));

  return (
    <section className="editor card" aria-label="Inspection" tabIndex={-1} ref={reveal}>
      <a className="back" href="#/">‹ All inspections</a>
      {inspection === null && <p className="empty">This inspection isn’t on this device.</p>}
      {inspection && (
        <>
          <h2>{inspection.title || 'Untitled'}</h2>
          {inspection.$hasConflicts && <Conflicts inspection={inspection} />}
          <TextField label="Title" value={inspection.title} onChange={(title) => update({ title })} />
          <NumberField label="Score (0 to 100)" value={inspection.score} onChange={(score) => update({ score })} />
          <TextField label="Notes" multiline value={inspection.notes} onChange={(notes) => update({ notes })} />
          <Photos inspection={inspection} />
          {/* Everyone can click this, so that you can watch the rule in mesh.yaml reject an inspector. */}
          <Checkbox
            label="Approved (supervisors only)"
            value={inspection.approved}
            onChange={(approved) => update({ approved })}
          />
        </>
      )}
    </section>
  );
}
