// The choices of the random tests.

import { createHash, randomInt } from 'node:crypto';

/** Prints the seed, and returns it with a function that picks an item of a list. The same seed gives the same choices. */
export function seeded() {
  const seed = process.env.SEED ?? randomInt(1e9);
  console.log(`SEED=${seed}`);
  let draws = 0;
  return { seed, pick: (all) => all[createHash('sha256').update(`${seed} ${draws++}`).digest().readUInt32LE() % all.length] };
}
