// If two people change the same field at the same time, one value wins on every device.
// The node keeps the other value as a conflict, until someone uses or discards it.

import type { Conflict, Doc } from 'peat-mesh';
import { useConflicts } from 'peat-mesh/react';
import { labelOf } from './labels';
import { type Inspection, inspections } from './mesh';
import { Value } from './Value';

function Choice({ inspection, conflict }: { inspection: Doc<Inspection>; conflict: Conflict }) {
  // `conflict.field` is a path such as `doc.score`.
  const field = conflict.field.split(/[.[]/)[1] as keyof Inspection | undefined;
  const author = conflict.by ?? 'someone else';
  const resolve = (choice: 'use' | 'discard') => inspections.resolve(inspection.$id, { [choice]: [conflict] });

  return (
    <section role="alert" className="notice warn">
      <h3>Two people changed {field ? `“${labelOf(field)}”` : 'this inspection'} at the same time</h3>
      <dl>
        <dt>Current</dt>
        <dd><Value value={field ? inspection[field] : inspection.title} /></dd>
        <dt>From {author}</dt>
        <dd>{conflict.kind === 'deleted' ? <em>deleted</em> : <Value value={conflict.value} />}</dd>
      </dl>
      <div className="actions">
        <button onClick={() => resolve('use')}>Use {author}’s</button>
        <button onClick={() => resolve('discard')}>Keep current</button>
      </div>
    </section>
  );
}

export function Conflicts({ inspection }: { inspection: Doc<Inspection> }) {
  const conflicts = useConflicts(inspections, inspection);
  if (!conflicts) return <p className="notice warn">There is a conflict to resolve when you are online.</p>;
  return conflicts.map((conflict) => <Choice key={conflict.id} inspection={inspection} conflict={conflict} />);
}
