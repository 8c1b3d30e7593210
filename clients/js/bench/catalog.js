// The spare parts, which are the same in each run.

import { createHash } from 'node:crypto';

/** @typedef {{ id: string, name: string }} Part */

const KINDS = 'bearing belt bolt bracket cable clamp coupling filter flange gasket hose pump relay seal sleeve valve vane vent washer wheel'.split(' ');
const MATERIALS = 'aluminum brass bronze ceramic copper nylon rubber steel'.split(' ');
const MAKERS = 'Altmann Brightwell Corvex Dunmore Eastlake Ferrum Granger Holloway'.split(' ');

/**
 * Returns parts in the order of their ids. Their names are in lower case and have numbers of one length,
 * so that IndexedDB and a collator agree on their order.
 * @param {number} count
 * @returns {Part[]}
 */
export function catalog(count) {
  return Array.from({ length: count }, (_, at) => {
    const random = createHash('sha512').update(`${at}`).digest();
    let draws = 0;
    const below = (end) => random.readUInt32LE(4 * draws++) % end;
    const pick = (all) => all[below(all.length)];
    return {
      id: `P-${1_000_000 + at}`,
      name: `${pick(KINDS)} ${pick(MATERIALS)} ${1000 + below(9000)}`,
      maker: pick(MAKERS),
      barcode: `40123${10_000_000 + below(90_000_000)}`,
      price: below(50_000) / 100,
      stock: below(200),
      shelf: `${pick('ABCDEF')}-${below(40)}`,
      unit: 'piece',
      note: `fits the ${pick(KINDS)} of lot ${random.toString('hex', 58)}`,
    };
  });
}
