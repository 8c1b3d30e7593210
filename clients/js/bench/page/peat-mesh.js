// The app with this package.

import { open } from './library.js';
import { PAGE_COUNT, show } from './screen.js';

export { shown } from './screen.js';

/** @type {import('peat-mesh').Collection<{ name: string }>} */
let parts;
/** @type {import('peat-mesh').Status | undefined} */
let status;
let onStatus = () => {};
let leaveScreen = () => {};

/**
 * @param {string} token
 * @param {string} collection
 */
export async function connect(token, collection) {
  const mesh = await open({ nodes: [location.origin], keep: { [collection]: 'true' }, token: () => token, indexes: { [collection]: [{ sort: 'name' }] } });
  parts = mesh.collection(collection);
  mesh.status((next) => {
    status = next;
    onStatus();
  });
}

/** @param {string} token */
export async function start(token) {
  await connect(token, 'parts');
  return list();
}

/**
 * Waits for a status. Polling would count as work of the app.
 * @param {Partial<import('peat-mesh').Status>} wanted
 */
export function reaches(wanted) {
  return new Promise((resolve) => {
    onStatus = () => Object.entries(wanted).every(([name, value]) => status?.[name] === value) && resolve();
    onStatus();
  });
}

export const live = () => reaches({ live: true });
export const fill = live;

/** @param {string} [text] */
export function list(text) {
  leaveScreen();
  const query = { sort: 'name', limit: PAGE_COUNT, ...(text && { where: ({ name }) => name.includes(text) }) };
  return new Promise((resolve) => (leaveScreen = parts.watch(query, ({ documents, total }) => resolve(show(documents, total)))));
}

/** @param {string} id */
export function detail(id) {
  leaveScreen();
  return new Promise((resolve) => (leaveScreen = parts.watchOne(id, (part) => resolve(show([part])))));
}

/**
 * @param {string[]} ids
 * @param {number} [waiting] The number of edits that wait already. With it, each edit lasts until the status counts it.
 */
export async function edit(ids, waiting) {
  for (const id of ids) {
    // A value from an earlier run would be no change.
    await parts.update(id, { note: crypto.randomUUID() });
    if (waiting !== undefined) await reaches({ waiting: ++waiting });
  }
}
