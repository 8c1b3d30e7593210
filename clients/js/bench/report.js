// The table of results, and the musts.

/** @typedef {Record<string, number>} Figures */
/** @typedef {Record<'ours' | 'dexie' | 'old', Figures[]>} Samples */
/** @typedef {[text: string, figureMax: number]} Goal */

/** The size of the catalog for which the goals are set. */
export const PARTS_COUNT = 50_000;
/** A first fill of that catalog, in bytes of both directions. */
const FILL_BYTES_MAX = 13e6;
const FILL_BYTES_AIM = 4e6;
/** Up to this ratio, two edits count as costing the same, because measurements vary. */
const SAME_COST_RATIO_MAX = 1.25;

/** @type {Record<string, (figure: number) => string>} */
const UNITS = {
  ms: (ms) => `${ms.toFixed(ms < 100 ? 1 : 0)} ms`,
  s: (ms) => `${(ms / 1e3).toFixed(1)} s`,
  MB: (bytes) => `${(bytes / 1e6).toFixed(2)} MB`,
  count: String,
};

/**
 * Returns `NaN` if no run has this figure.
 * @param {Figures[]} runs
 * @param {string} name
 */
function median(runs, name) {
  const all = runs.flatMap((figures) => figures[name] ?? []).sort((one, other) => one - other);
  return (all[(all.length - 1) >> 1] + all[all.length >> 1]) / 2;
}

/**
 * @param {Samples} samples
 * @param {number} partsCount
 * @returns {[title: string, name: string, unit: string, must?: Goal, aim?: Goal][]}
 */
function rowsOf(samples, partsCount) {
  const dexie = (ratio, name) => [`${ratio} × Dexie`, ratio * median(samples.dexie, name)];
  const same = (name) => [`${SAME_COST_RATIO_MAX} × none`, SAME_COST_RATIO_MAX * median(samples.ours, name)];
  const bytes = [FILL_BYTES_MAX, FILL_BYTES_AIM].map((all) => (all * partsCount) / PARTS_COUNT).map((share) => [UNITS.MB(share), share]);
  return [
    ['page load until the list shows', 'loadMs', 'ms', dexie(2, 'loadMs'), dexie(1, 'loadMs')],
    ['page load until live and quiet', 'settledMs', 'ms'],
    ['back to the list from another screen', 'backMs', 'ms', dexie(2, 'backMs'), dexie(1, 'backMs')],
    ['the first letter of a search', 'firstLetterMs', 'ms'],
    ['a further letter of a search', 'letterMs', 'ms', dexie(1 / 20, 'letterMs')],
    ['first fill', 'fillMs', 's', ['1 × old', median(samples.old, 'fillMs')], dexie(2, 'fillMs')],
    ['its bytes in both directions', 'fillBytes', 'MB', ...bytes],
    ['fill with a break after each MB: bytes', 'brokenBytes', 'MB'],
    ['its breaks', 'breaks', 'count'],
    ['its parts that never arrive', 'missing', 'count', ['0', 0]],
    ['edit of many documents, none waiting', 'spreadNoneMs', 'ms'],
    ['edit of many documents, 2,000 waiting', 'spreadWaitingMs', 'ms', same('spreadNoneMs')],
    ['edit of one document, none waiting', 'singleNoneMs', 'ms'],
    ['edit of one document, 2,000 waiting', 'singleWaitingMs', 'ms', same('singleNoneMs')],
  ];
}

/**
 * Prints the table in Markdown. Returns false if a must fails.
 * @param {Samples} samples
 * @param {number} partsCount
 */
export function report(samples, partsCount) {
  const lines = [['', 'ours', 'Dexie', 'old', 'must', 'aim'], ['---', '--:', '--:', '--:', '--:', '--:']];
  let holds = true;
  for (const [title, name, unit, must, aim] of rowsOf(samples, partsCount)) {
    const figures = [samples.ours, samples.dexie, samples.old].map((runs) => median(runs, name));
    const [ours] = figures;
    if (Number.isNaN(ours)) continue;
    const judged = (goal, failure) => (goal ? `${goal[0]}: ${Number.isNaN(goal[1]) ? 'not measured' : ours > goal[1] ? failure : 'holds'}` : '');
    if (must && ours > must[1]) holds = false;
    lines.push([title, ...figures.map((figure) => (Number.isNaN(figure) ? '' : UNITS[unit](figure))), judged(must, 'FAILS'), judged(aim, 'missed')]);
  }
  const widths = lines[0].map((_, at) => Math.max(...lines.map((cells) => cells[at].length)));
  for (const cells of lines) console.log(`| ${cells.map((cell, at) => (at ? cell.padStart(widths[at]) : cell.padEnd(widths[at]))).join(' | ')} |`);
  return holds;
}
