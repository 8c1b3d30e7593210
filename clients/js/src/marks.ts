// Keeps `$hasConflicts` equal to that of a fresh copy. The conflicts of a moved document change without a new version.

import { unless } from './api.js';
import type { Link } from './link.js';
import { refresh } from './lookup.js';
import type { Row } from './row.js';
import { type Question, lookUpDetails, seenOf } from './versions.js';

/** Returns the version of a row as a comparison with `conflicts` has it. Returns nothing if the mark is unknown, so that the row differs. */
export const markedVersion = ({ version, hasConflicts }: Row): string | undefined =>
  version && hasConflicts !== undefined ? version + (hasConflicts ? '!' : '') : undefined;

export const withoutMark = (version: string): string => version.replace(/[!?]$/, '');

/** Asks again for the marks that are set or unknown. An erasure of an old id removes its late work together with the link, so no event names the new id. */
export async function reviewMarks(link: Link, collection: string): Promise<void> {
  const rows = (await link.copy.list('row', `${collection}/`)).filter(([, row]) => row.base && !row.edits.length && row.hasConflicts !== false);
  const questions = rows.map(([address, row]): Question => [address, seenOf(row)]);
  // The query of the collection reports the cause.
  const found = await lookUpDetails(link, questions, undefined, true).catch(unless(400, 403, 409, 422));
  if (found) await refresh(link, rows.flatMap(([address, row], at) => (found[at]!.behind || (row.hasConflicts && found[at]!.has_conflicts) ? [] : address)));
}
