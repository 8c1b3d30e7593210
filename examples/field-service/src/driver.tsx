// The driver's page. All its edits work without a node.

import type { Doc } from 'peat-mesh';
import { Icon } from './icon';
import { type Order, orders } from './mesh';
import { NewOrder } from './new-order';
import { Orders, Title } from './orders';

function Actions({ order: { $id, state } }: { order: Doc<Order> }) {
  async function addPhoto(input: HTMLInputElement) {
    for (const file of input.files ?? []) await orders.append($id, 'photos', await orders.attach(file));
    input.value = '';
  }
  return (
    <>
      <label className="button grow">
        <Icon name="camera" /> Add photo <input type="file" accept="image/*" onChange={({ target }) => addPhoto(target)} />
      </label>
      {state === 'done'
        ? <button className="grow" onClick={() => orders.update($id, { state: 'open' })}>Reopen</button>
        : <button className="primary grow" onClick={() => orders.update($id, { state: 'done' })}><Icon name="check" /> Complete</button>}
    </>
  );
}

export function Driver() {
  return (
    <>
      <div className="row"><Title>Your orders</Title><NewOrder /></div>
      <Orders Actions={Actions} />
    </>
  );
}
