// The app with Dexie. It has an index on the name, and no sync.

import Dexie from './library.js';
import { PAGE_COUNT, show } from './screen.js';

export { shown } from './screen.js';

/** @type {import('dexie').Table} */
let parts;

export function start() {
  const database = new Dexie('catalog');
  database.version(1).stores({ parts: 'id, name' });
  parts = database.table('parts');
  return list();
}

export function live() {}

export async function fill() {
  const { body } = await fetch('/parts.bin');
  await parts.bulkPut(await new Response(body.pipeThrough(new DecompressionStream('gzip'))).json());
  await list();
}

/** @param {string} [text] */
export async function list(text) {
  if (!text) return show(await parts.orderBy('name').limit(PAGE_COUNT).toArray());
  const found = await parts.orderBy('name').filter(({ name }) => name.includes(text)).toArray();
  return show(found.slice(0, PAGE_COUNT), found.length);
}

/** @param {string} id */
export const detail = async (id) => show([await parts.get(id)]);
