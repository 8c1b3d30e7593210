// The dispatcher's page: gives orders to trucks, shows whether they have arrived, and hands them over.

import type { Doc } from 'peat-mesh';
import { useDelivery, useList } from 'peat-mesh/react';
import { Icon } from './icon';
import { type Order, locations, orders, truckOf } from './mesh';
import { NewOrder } from './new-order';
import { Orders, Title } from './orders';
import { nameOf } from './words';

function Delivery({ order }: { order: Doc<Order> }) {
  const delivery = useDelivery(orders, order);
  if (order.$ahead) return <span className="badge warn">The hub lacks this version</span>;
  if (delivery?.delivered) return <small className="row"><Icon name="check" /> Received by the truck</small>;
  return delivery?.pending ? <span className="badge warn">Not received yet</span> : <small>No receipt</small>;
}

function Actions({ order }: { order: Doc<Order> }) {
  const others = useList(locations)?.documents.filter(({ $id }) => $id !== truckOf(order.$id));
  // Only the prefix changes, so an order that is handed back gets its old id again.
  const handOver = (truck: string) => orders.move(order.$id, order.$id.replace(/^[^:]*/, truck));
  return (
    <>
      <div className="row grow"><Delivery order={order} /></div>
      <select aria-label="Hand over" value="" onChange={({ target }) => handOver(target.value)}>
        <option value="" hidden>Hand over</option>
        {others?.map(({ $id }) => <option key={$id} value={$id}>to {nameOf($id)}</option>)}
      </select>
    </>
  );
}

export function Dispatcher() {
  const trucks = useList(locations)?.documents ?? [];
  const toReview = useList(orders, { where: (order) => !!order.$hasConflicts })?.documents ?? [];
  return (
    <>
      <div className="row"><Title>Dispatch</Title><NewOrder trucks={trucks.map(({ $id }) => $id)} /></div>
      {toReview.length > 0 && <p className="notice warn"><strong>To review:</strong> {toReview.map(({ customer }) => customer).join(', ')}</p>}
      <div className="columns">
        {trucks.map(({ $id, position }) => (
          <section key={$id} className="truck stack" aria-label={nameOf($id)}>
            <div className="row">
              <Icon name="truck" />
              <h2 className="grow">{nameOf($id)}</h2>
              <small className="place" title="Last position"><Icon name="pin" /> {position.lat.toFixed(3)}°, {position.lon.toFixed(3)}°</small>
            </div>
            <Orders truck={$id} Actions={Actions} />
          </section>
        ))}
      </div>
    </>
  );
}
