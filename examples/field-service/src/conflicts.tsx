// Shows the edits that an order lacks, and lets a person decide: work that came after a handover, and edits that lost against others.

import type { Conflict, Doc, File } from 'peat-mesh';
import { useConflicts, useStatus } from 'peat-mesh/react';
import { type Order, mesh, orders, truckOf } from './mesh';
import { Photos } from './photos';
import { fieldOf, labelOf, nameOf, textOf } from './words';

function titleFor({ kind, by, value }: Conflict, user?: string | null) {
  const who = by && by === user ? 'You' : nameOf(by ?? 'someone');
  if (kind === 'late') return `${who} did this work before hearing of the handover`;
  if (kind === 'deleted') return `${who} deleted this order while someone else worked on it`;
  if (kind === 'forked') return `This order was also handed over to ${nameOf(truckOf(String(value)))}`;
  return `${who} changed this order at the same time as someone else`;
}

function Edit({ order, conflict }: { order: Doc<Order>; conflict: Conflict }) {
  const field = fieldOf(conflict.field);
  if (field === 'photos') {
    const known = new Set(order.photos?.map(({ $blob }) => $blob));
    return <Photos files={([conflict.value ?? []].flat() as File[]).filter(({ $blob }) => !known.has($blob))} />;
  }
  const present = order[field as keyof Order];
  return (
    <>
      <p>{labelOf(field)}: <strong>{textOf(conflict.value)}</strong></p>
      {present !== undefined && <small>instead of {textOf(present)}</small>}
    </>
  );
}

function Choice({ order, conflict }: { order: Doc<Order>; conflict: Conflict }) {
  const deletes = conflict.kind === 'deleted' || conflict.kind === 'forked';
  return (
    <div role="group" className="choice row wrap">
      {!deletes && <div className="grow"><Edit order={order} conflict={conflict} /></div>}
      <div className="row">
        <button onClick={() => orders.resolve(order.$id, { use: [conflict] })}>{deletes ? 'Delete it here' : 'Apply'}</button>
        <button onClick={() => orders.resolve(order.$id, { discard: [conflict] })}>{deletes ? 'Keep it' : 'Dismiss'}</button>
      </div>
    </div>
  );
}

export function Conflicts({ order }: { order: Doc<Order> }) {
  const conflicts = useConflicts(orders, order);
  const user = useStatus(mesh)?.user;
  const titleOf = (conflict: Conflict) => titleFor(conflict, user);
  if (!conflicts) return <p className="notice warn">This order has edits to review. They show when you are connected.</p>;
  return [...new Set(conflicts.map(titleOf))].map((title) => (
    <section key={title} role="alert" className="notice warn stack">
      <strong>{title}</strong>
      {conflicts.filter((conflict) => titleOf(conflict) === title).map((conflict) => <Choice key={conflict.id} order={order} conflict={conflict} />)}
    </section>
  ));
}
