// The form for a new order.
// Inputs turn autocomplete off, because an erasure cannot reach the browser's suggestions.

import { useRef } from 'react';
import { Icon } from './icon';
import { orders } from './mesh';
import { nameOf } from './words';

async function create(form: FormData) {
  const { customer = '', task, address, due, truck } = Object.fromEntries(form) as Record<string, string | undefined>;
  // Without a prefix, the id gets that of the truck from which the page came.
  await orders.create({ customer, task, address, due: due ? new Date(due) : undefined, state: 'open', photos: [] }, { prefix: truck });
}

export function NewOrder({ trucks }: { trucks?: string[] }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const close = () => dialog.current?.close();
  return (
    <>
      <button className="primary" onClick={() => dialog.current?.showModal()}><Icon name="plus" /> New order</button>
      <dialog ref={dialog}>
        <form className="stack" action={(form) => create(form).then(close)} autoComplete="off">
          <h2>New order</h2>
          <label><span>Customer</span><input name="customer" required /></label>
          <label><span>Task</span><input name="task" /></label>
          <label><span>Address</span><input name="address" /></label>
          <label><span>Due</span><input name="due" type="datetime-local" /></label>
          {trucks && <label><span>Truck</span><select name="truck">{trucks.map((truck) => <option key={truck} value={truck}>{nameOf(truck)}</option>)}</select></label>}
          <div className="row">
            <button type="button" className="grow" onClick={close}>Cancel</button>
            <button className="primary grow">Add</button>
          </div>
        </form>
      </dialog>
    </>
  );
}
