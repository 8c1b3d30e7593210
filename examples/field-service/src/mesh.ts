// The data of the app, and its copy on this device.

import { type File, open } from 'peat-mesh';

/** The address of the hub. The build sets it. */
declare const HUB: string;

export interface Order {
  customer: string;
  task?: string;
  address?: string;
  due?: Date;
  state: 'open' | 'done';
  note?: string;
  photos?: File[];
  /** Added by the service on the truck. */
  cargo_celsius?: number;
}

/** Its id is the name of the truck. */
export interface Location {
  position: { lat: number; lon: number };
}

export const isDispatcher = location.pathname === '/dispatch';

/** The prefix of an order's id is its truck. */
export const truckOf = (id: string) => id.replace(/:.*/, '');

// An order that was handed over leaves its old document behind. Later edits of that one become conflicts of the new one.
const keep = { 'work-orders': '!has(doc.moved_to)' };

export const mesh = await open({
  // A driver loads the page from the truck, so the truck comes first, and new orders get its prefix.
  nodes: isDispatcher ? [HUB] : [location.origin, HUB],
  keep: isDispatcher ? { ...keep, locations: 'true' } : keep,
  conflicts: true,
  dates: true,
  // A note that is typed offline goes as one edit. The rules in mesh.yaml do not need to see each step.
  joinEdits: true,
  // A driver needs the photos of an order at the customer's, where there may be no network.
  prefetch: isDispatcher ? undefined : { maxBytes: 200_000_000 },
});
export const orders = mesh.collection<Order>('work-orders');
export const locations = mesh.collection<Location>('locations');
