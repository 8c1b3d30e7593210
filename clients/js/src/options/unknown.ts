// Warns about misspelled options. Plain JavaScript has no type checker, so such an option would silently have no effect.

/** Lists every option of `T`. The type checker rejects a list in which one is missing. */
export type OptionNames<T> = Record<keyof T, true>;

/** Returns how many letters must be added, removed or replaced to turn one word into the other. */
function editDistance(one: string, other: string): number {
  let row = Array.from({ length: other.length + 1 }, (_, at) => at);
  for (const letter of one) {
    const next = [row[0]! + 1];
    for (let at = 0; at < other.length; at++) {
      next.push(Math.min(next[at]! + 1, row[at + 1]! + 1, row[at]! + (letter === other[at] ? 0 : 1)));
    }
    row = next;
  }
  return row.at(-1)!;
}

/** Logs one warning for each option that the function `caller` does not know. */
export function warnOfUnknown<T extends object>(caller: string, options: T, names: OptionNames<T>): void {
  const known = Object.keys(names);
  for (const name of Object.keys(options).filter((name) => !known.includes(name))) {
    const distanceTo = (other: string): number => editDistance(name.toLowerCase(), other.toLowerCase());
    const nearest = known.reduce((best, other) => (distanceTo(other) < distanceTo(best) ? other : best));
    console.warn(`peat-mesh: ${caller} ignores the unknown option "${name}"; did you mean "${nearest}"?`);
  }
}
