// The screen of both apps. It is plain, so that drawing hides little of the difference between the databases.

/** Parts in a list. */
export const PAGE_COUNT = 30;

/** @type {{ lines: string[], total?: number }} */
let last;

export const shown = () => last;

/**
 * @param {{ name: string, id?: string, $id?: string }[]} parts
 * @param {number} [total]
 */
export function show(parts, total) {
  last = { lines: parts.map(({ name, id, $id }) => `${name} ${id ?? $id}`), total };
  document.querySelector('pre').textContent = last.lines.join('\n');
  return last;
}
