// Replaces rows by the documents of a node, unless the node is behind.

import type { Schemas } from './api.js';
import { followBranch } from './branch.js';
import { split } from './copy.js';
import { checkCuts } from './cuts.js';
import { hasMore } from './erasures.js';
import { same } from './json.js';
import type { Link } from './link.js';
import { OWN_MS_MAX, giveUp, isLost } from './losses.js';
import { paceOf, paced, speedUp } from './pace.js';
import { covers, partOf } from './prefixes.js';
import { repairs } from './repair.js';
import { type Edit, type Row, emptyRow, markersOf, rowOf, seenElsewhere } from './row.js';
import { ask, seenOf } from './versions.js';
import { isOverdue } from './waiting.js';

/** Updates rows of one collection. Returns the addresses for which the node is behind, and those outside its prefixes. */
export async function refresh(link: Link, all: string[]): Promise<string[]> {
  if (!all.length) return [];
  const { node, reported } = link;
  const [collection] = split(all[0]!);
  // The node will never have these documents, so their rows stay as they are, and do not become overdue.
  const { prefixes } = await partOf(link, collection);
  const behind = all.filter((address) => !covers(prefixes, address));
  const addresses = all.filter((address) => covers(prefixes, address));
  for (let done = 0; done < addresses.length; ) {
    const page = addresses.slice(done, done + paceOf(link.api));
    const rows = (await link.copy.read('row', page)).map((row, at): [string, Row] => [page[at]!, row ?? emptyRow()]);
    const results = new Map<string, { asked: Row; found: Schemas['LookupResult']; edits: Edit[] }>();
    const answer = ask(link, rows.map(([address, row]) => [address, seenOf(row, reported.get(address))]), link.keep.get(collection) ?? 'true', link.conflicts);
    for (const [at, found] of (await paced(link.api, answer)).entries()) {
      const [address, asked] = rows[at]!;
      if (reported.get(address) === '' && found.document && found.version === asked.version) found.behind = true;
      // A replaced value that has won can also take the document out of the filter.
      const isOutside = asked.replaced?.length && found.version && !found.document;
      const merged = isOutside ? (await ask(link, [[address, seenOf(asked)]], 'true'))[0]! : found;
      const edits = merged.document ? await repairs(link, address, asked, merged.document) : [];
      results.set(address, { asked, found: edits.length ? merged : found, edits });
      if (!found.behind && !asked.edits.length) reported.delete(address);
    }
    await link.copy.changeRows([...results.keys()], (row, address) => {
      const { asked, found, edits } = results.get(address)!;
      // The row becomes stale when its edits are confirmed.
      if (row.edits.length) return row;
      if (!same(seenOf(row), seenOf(asked))) return { ...row, isStale: true };
      if (!found.behind) return { ...rowOf(link, found.document ?? null, found), markers: markersOf(found), baseMarkers: found.markers, edits };
      return row.aheadSince && row.isStale ? row : { ...row, isStale: true, aheadSince: Date.now() };
    });
    const cut = [...results].flatMap(([address, { asked, found }]) => (!found.behind && seenOf(asked).length && hasMore(found.markers, asked.baseMarkers) ? address : []));
    if (cut.length) await checkCuts(link, cut);
    for (const [address, { asked, found }] of results) {
      if (!found.behind) continue;
      if (await isLost(link, address, asked)) {
        await giveUp(link, address);
      } else {
        behind.push(address);
        if (asked.aheadSince) for (const name of Object.keys(asked.seen)) link.sources?.add(name);
        await followBranch(link, address, asked);
      }
      // The node of the socket can have lost what it has reported.
      if (isOverdue(asked.aheadSince, OWN_MS_MAX) && !seenElsewhere(asked, node).length) reported.delete(address);
    }
    done += results.size;
    speedUp(link.api);
  }
  return behind;
}
