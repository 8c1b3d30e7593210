// The list of orders that both pages show. Each page adds its own buttons.

import type { Doc } from 'peat-mesh';
import { useDocument, useList } from 'peat-mesh/react';
import { type ReactNode, useEffect, useState } from 'react';
import { Conflicts } from './conflicts';
import { Icon } from './icon';
import { type Order, orders, truckOf } from './mesh';
import { Photos } from './photos';
import { timeOf } from './words';

/** A list shows this many of the orders that are done. */
const DONE_COUNT_MAX = 20;
/** How often an order checks whether it is overdue, in milliseconds. */
const CLOCK_MS = 30_000;

type Actions = (props: { order: Doc<Order> }) => ReactNode;

function State({ order: { state, due } }: { order: Order }) {
  const [now, setNow] = useState(() => new Date());
  useEffect(() => {
    const timer = setInterval(() => setNow(new Date()), CLOCK_MS);
    return () => clearInterval(timer);
  }, []);
  if (state === 'done') return <span className="badge good">Done</span>;
  if (!due) return null;
  return due < now ? <span className="badge bad">Overdue · {timeOf(due)}</span> : <span className="badge">Due {timeOf(due)}</span>;
}

function Card({ id, Actions }: { id: string; Actions: Actions }) {
  // This hook shows an edit at once, so the note keeps its text and caret.
  const order = useDocument(orders, id);
  if (!order) return null;
  return (
    <article className="stack">
      <div>
        <div className="row"><h3 className="grow">{order.customer}</h3><State order={order} /></div>
        <p>{order.task}</p>
        {order.address && <small className="place"><Icon name="pin" /> {order.address}</small>}
      </div>
      {order.$hasConflicts && <Conflicts order={order} />}
      <textarea aria-label="Note" placeholder="Add a note" autoComplete="off" value={order.note ?? ''} onChange={({ target }) => orders.update(id, { note: target.value })} />
      <Photos files={order.photos} />
      {order.cargo_celsius !== undefined && <small>Cargo at {order.cargo_celsius.toFixed(1)} °C</small>}
      <div className="row"><Actions order={order} /></div>
    </article>
  );
}

/** The title of a page, with the number of its orders. */
export function Title({ children }: { children: string }) {
  const open = useList(orders, { where: (order) => order.state !== 'done', limit: 1 })?.total ?? 0;
  const today = new Date().toLocaleDateString([], { weekday: 'short', month: 'short', day: 'numeric' });
  return <div className="grow"><h1>{children}</h1><small>{today} · {open} open</small></div>;
}

/** Without `truck`, lists all orders of this device. */
export function Orders({ truck, Actions }: { truck?: string; Actions: Actions }) {
  const isHere = (order: Doc<Order>) => !truck || truckOf(order.$id) === truck;
  // An order with a conflict stays among the open ones, so that the limit never hides it.
  const isOpen = (order: Doc<Order>) => order.state !== 'done' || !!order.$hasConflicts;
  const open = useList(orders, { where: (order) => isHere(order) && isOpen(order), sort: 'due' }, [truck]);
  const done = useList(orders, { where: (order) => isHere(order) && !isOpen(order), sort: 'due', descending: true, limit: DONE_COUNT_MAX }, [truck]);
  const card = ({ $id }: Doc<Order>) => <Card key={$id} id={$id} Actions={Actions} />;
  return (
    <div className="columns">
      {open?.total === 0 && <p className="empty whole">No open orders</p>}
      {open?.documents.map(card)}
      {!!done?.total && <small className="whole">{done.total} completed</small>}
      {done?.documents.map(card)}
    </div>
  );
}
