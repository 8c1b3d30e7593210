// The choices of the random tests.

import { createHash, randomInt } from 'node:crypto';
import { storageFor } from './storages.js';

/**
 * Prints the seed, and returns it with a function that picks an item of a list. The same seed gives the same choices.
 *
 * The seed also gives each of the named `phones` its storage. Neighbors differ, so that one run covers both storages, and the next seed
 * swaps them. `label` names the seed and the storages, for the message of a failure.
 */
export function seeded(phones = []) {
  const seed = process.env.SEED ?? randomInt(1e9);
  const storages = Object.fromEntries(phones.map((name, at) => [name, storageFor(seed, at)]));
  const label = [`SEED=${seed}`, ...phones.map((name) => `${name} on ${storages[name]}`)].join(', ');
  console.log(label);
  let draws = 0;
  return { seed, storages, label, pick: (all) => all[createHash('sha256').update(`${seed} ${draws++}`).digest().readUInt32LE() % all.length] };
}
