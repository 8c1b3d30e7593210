// The command `npm run bench`, which measures a large copy in Chromium beside Dexie.

import { existsSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { PARTS_COUNT, report } from './report.js';

const ROWS = ['load', 'back', 'search', 'fill', 'breaks', 'edits'];
const USAGE = `usage: npm run bench -- [options]
  --parts N      size of the catalog; default: ${PARTS_COUNT}, for which the musts are set
  --runs N       number of runs, of which the median counts; default: 5
  --rows A,B     some of ${ROWS}; default: all
  --node FILE    the program peat-mesh-node; default: the release build of this repository
  --old FOLDER   another built package, with which the first fill is compared
Needs Linux and Chromium. Exits with 1 if a must does not hold, or a list is wrong.`;

/** @param {string} reason */
function refuse(reason) {
  console.error(`${reason}\n${USAGE}`);
  process.exit(2);
}

const { values } = parseArgs({
  options: {
    parts: { type: 'string', default: `${PARTS_COUNT}` },
    runs: { type: 'string', default: '5' },
    rows: { type: 'string', default: `${ROWS}` },
    node: { type: 'string', default: join(import.meta.dirname, '../../../target/release/peat-mesh-node') },
    old: { type: 'string' },
    help: { type: 'boolean' },
  },
});
if (values.help) {
  console.log(USAGE);
  process.exit();
}
// npm runs a script in the folder of the package.
const from = process.env.INIT_CWD ?? '.';
const [program, oldBundle] = [resolve(from, values.node), values.old && resolve(from, values.old, 'dist/peat-mesh.js')];
const [partsCount, runsCount, rows] = [Number(values.parts), Number(values.runs), values.rows.split(',')];
if (![partsCount, runsCount].every((count) => Number.isInteger(count) && count > 0)) refuse('--parts and --runs take a whole number from 1');
for (const row of rows) if (!ROWS.includes(row)) refuse(`there is no row ${row}`);
for (const file of [program, oldBundle]) if (file && !existsSync(file)) refuse(`${file} is missing; build it, or name another one`);

// The rig of the tests finds the node by this variable, which it reads during its import.
process.env.PROGRAMS = mkdtempSync(join(tmpdir(), 'peat-bench-'));
process.on('exit', () => rmSync(process.env.PROGRAMS, { recursive: true }));
symlinkSync(program, join(process.env.PROGRAMS, 'peat-mesh-node'));
const { startSite } = await import('./site.js');
const { measureBreaks, measureEdits, measureLists } = await import('./cases.js');

const site = await startSite(partsCount, oldBundle);
/** @type {import('./report.js').Samples} */
const samples = { ours: [], dexie: [], old: [] };

/**
 * @param {keyof typeof samples} client
 * @param {import('./report.js').Figures} figures
 */
function record(client, figures) {
  samples[client].push(figures);
  console.error(`${client}: ${Object.entries(figures).map(([name, figure]) => `${name} ${+figure.toFixed(1)}`).join(', ')}`);
}

const listRows = rows.filter((row) => row !== 'breaks' && row !== 'edits');
const clients = listRows.length ? ['ours', 'dexie', ...(oldBundle && rows.includes('fill') ? ['old'] : [])] : [];
for (let run = 1; run <= runsCount; run++) {
  console.error(`run ${run} of ${runsCount}`);
  for (const client of clients) record(client, await measureLists(site, client, client === 'old' ? ['fill'] : listRows));
  if (rows.includes('edits')) for (const kind of ['spread', 'single']) record('ours', await measureEdits(site, kind));
  // No client should always be the first.
  clients.reverse();
}
if (rows.includes('breaks')) record('ours', await measureBreaks(site));
await site.node.stop();

console.log(`\n${partsCount} parts of ${Math.round(site.jsonBytes / partsCount)} bytes, ${(site.gzipBytes / 1e6).toFixed(2)} MB with gzip.`);
console.log(`Times are the CPU of all processes of Chromium. Runs for each median: ${runsCount}.\n`);
process.exit(report(samples, partsCount) ? 0 : 1);
