// One document on this device: what nodes have confirmed, and the edits that wait.

import type { Schemas } from './api.js';
import { type Json, field, namesOf, overlaid, patched, patchedByAll, same } from './json.js';
import type { Link } from './link.js';
import type { Moment } from './moment.js';

/** A row with more changed fields begins its `origins` again. */
const ORIGINS_COUNT_MAX = 256;

export interface Edit {
  /** The idempotency key. */
  key: string;
  op: 'put' | 'patch' | 'delete';
  /** The document or the merge patch; `null` for a delete. */
  change: Json | null;
  /** The JSON patch that travels instead of `change`. See `adding.ts`. */
  steps?: Json[];
  /** The status with which a node has refused the `steps`. Then `change` travels. */
  stepsStatus?: number;
  /** Whether the id is new. If a node has a document with this id, that document includes this edit. */
  isFirst?: boolean;
  /** The content that the edit was made on, if a refusal has separated the two. The node takes only the difference. */
  base?: Json;
  /** The person who made the edit, if another one may have followed. Otherwise, it is the owner of the copy. */
  by?: string;
  /** Whether a node had confirmed the edit. Its retry keeps key and change, so a node that has it after all recognizes it. */
  isLost?: boolean;
  /** Whether an erasure covers the edit although its row lacks the document: a node may have the edit, or the device had the document before a retry. */
  isTied?: boolean;
  /** When a put was made whose document the copy lacked, until a node was asked for that document. See `replacing.ts`. */
  madeAt?: Moment;
  /** Whether that document may be newer. The put then builds on nothing, so values that differ become conflicts. */
  isConcurrent?: boolean;
  /** Set by version 0.5 after such a lookup. It has taken any document as the base, also a newer one. */
  isLookedUp?: boolean;
  /** The edits that this one stands for, because the first of them was refused, and why it was. */
  drafts?: Edit[];
  refusal?: Schemas['EditResult'];
  /** The leaf that may have the edit, or '' for any other node, and since when. Only for an edit that two nodes would both count. */
  sentTo?: [place: string, sinceMs: number];
  /** The URLs of the nodes whose invitation forbids the edit. */
  forbiddenAt?: string[];
  /** The id of the seal under which the edit was made, if it may join others, until a tab is about to send it. See `joining.ts`. */
  unsentIn?: string;
  /** The name of the node to which such an edit went first, until it goes to another one. */
  sentOnlyTo?: string;
  /** Whether a put must fail if the document exists. See `rejections/bases.ts`. */
  onlyCreates?: boolean;
  /**
   * The `count` edits of the app that this one stands for: joined ones are in `edits`, and packed ones in the sealed `records`.
   * Valid only under this `key`, because an edit that collapses with a later one takes its key. Read it with `singlesOf`.
   */
  singles?: { key: string; count: number; edits?: Edit[]; records?: string[] };
}

export const singlesOf = ({ key, singles }: Edit) => (singles?.key === key ? singles : undefined);

/** A field that was written at a node without its earlier values. See `repair.ts`. */
export interface Replaced {
  path: string[];
  values: unknown[];
}

/** By version, the names of the markers that a node had together with it. Only another marker can have removed that version. */
export type Markers = Record<string, string[]>;

/** Adds the version in an answer of a node, if its id has markers. */
export const markersOf = ({ version, markers }: Schemas['EditResult' | 'LookupResult'], earlier?: Markers) =>
  version && markers ? { ...earlier, [version]: markers } : earlier;

export interface Row {
  /** The content before `edits`; `null` if the document is absent. */
  base: Json | null;
  /** The version that has exactly the content `base`, if there is one. */
  version?: string;
  /** The last version by the name of its node. Only a node with all of them can replace `base`. */
  seen: Record<string, string>;
  /** While edits wait, changes of other clients do not replace `base`. So each edit builds on the one before. */
  edits: Edit[];
  markers?: Markers;
  /** The markers with which a node has sent the content. Those in the result of an edit do not count: `base` can be older. */
  baseMarkers?: string[];
  /** The `Link.run` that has last sent or confirmed a version. */
  run?: string;
  replaced?: Replaced[];
  /** The versions in which each field of `base` has last changed, since the versions `root`. Valid while `seen` is that of the row. */
  origins?: { seen: Row['seen']; root: string[]; fields: Record<string, string[]> };
  /** The fields that the app sees as they are at a node that lacks `base`. See `branch.ts`. */
  branch?: { node: string; version: string; names: string[]; values: Json };
  /** What a node has last said, if the app has asked. */
  hasConflicts?: boolean;
  /** The deadline of `base`, in RFC 3339, or `null`. Missing in stored rows that came from a node or a package before 0.6. */
  expiresAt?: string | null;
  /** Whether a node may have a newer document, without another event. */
  isStale?: boolean;
  /** Whether the person cannot read the collection any more. The row stays only for its edits. */
  isHidden?: boolean;
  /** Since when nodes lack a version in `seen`, in milliseconds since 1970. */
  aheadSince?: number;
  /** When the document became absent. The row stays for a while, so that a node that is behind cannot bring the document back. */
  absentSince?: number;
}

export const emptyRow = (): Row => ({ base: null, seen: {}, edits: [] });

/** Returns the row of a document as a node has it. */
export const rowOf = ({ node, run }: Link, base: Json | null, { version, has_conflicts, expires_at }: Schemas['LookupResult' | 'LiveChange']): Row => ({
  base,
  run,
  hasConflicts: has_conflicts ?? undefined,
  expiresAt: expires_at ?? null,
  seen: version ? { [node]: version } : {},
  edits: [],
  ...(base && version ? { version } : { absentSince: Date.now() }),
});

export const edited = (document: Json | null, { op, change }: Edit) => (op === 'patch' ? document && patched(document, change!) : change);

/** Returns an edit that notes the content on which it was made, unless it has a base already. */
export const basedOn = (content: Json | null, edit: Edit): Edit => (content && !edit.base ? { ...edit, base: content } : edit);

/** Returns the content on which the first waiting edit was made. */
export const confirmedOf = ({ base, branch }: Row) => (base && branch ? overlaid(base, branch.names, branch.values) : base);

/** Returns the content that the app sees. */
export function contentOf(row: Row): Json | null {
  let [content, patches] = [confirmedOf(row), [] as Json[]];
  for (const { op, change } of row.edits) {
    if (op === 'patch') patches.push(change!);
    else [content, patches] = [change, []];
  }
  return content && patches.length ? patchedByAll(content, patches) : content;
}

/** Returns whether the edits of a row were made without its document, and not sent. They can reuse an erased id, so they outlast an erasure. */
export const isBlind = ({ base, edits }: Row) => !base && !edits.some((edit) => edit.isFirst || edit.isTied);

/** Returns the next state of a row with its `origins`. */
export function traced(old: Row, row: Row): Row {
  if (!old.base || !row.base || !Object.keys(old.seen).length) return { ...row, origins: undefined };
  if (old.seen === row.seen || same(row.origins?.seen, row.seen)) return row;
  const isValid = old.origins && same(old.origins.seen, old.seen) && Object.keys(old.origins.fields).length <= ORIGINS_COUNT_MAX;
  const { root, fields } = isValid ? old.origins! : { root: Object.values(old.seen), fields: {} };
  const changed = namesOf(old.base, row.base).filter((name) => !same(field(old.base, name), field(row.base, name)));
  return { ...row, origins: { seen: row.seen, root, fields: { ...fields, ...Object.fromEntries(changed.map((name) => [name, Object.values(row.seen)])) } } };
}

/** Returns the versions that came from other nodes. */
export const seenElsewhere = (row: Row, node: string) =>
  Object.entries(row.seen).flatMap(([name, version]) => (name === node ? [] : version));

export const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

let lastMs = 0;

/** Returns a unique id that sorts by time. */
export function newId() {
  lastMs = Math.max(Date.now(), lastMs + 1);
  return lastMs.toString(16).padStart(12, '0') + hex(crypto.getRandomValues(new Uint8Array(10)));
}
