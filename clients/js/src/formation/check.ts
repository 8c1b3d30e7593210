// Notices when a copy meets a node of another formation, such as production after staging.
//
// A formation has no id, and each of its traits can change in normal operation. So the client calls a node foreign only if all of
// these signs agree:
//
// 1. The node knows none of the present and former secrets that earlier nodes knew.
// 2. The node is not in a familiar place: see `isFamiliar`.
// 3. The node has none of the document versions that the copy had when it first met the node.
// 4. The node has caught up with its peers, so it is not about to learn those secrets or versions.

import { type Api, type Schemas, hasStatus, unless } from '../api.js';
import { Offline } from '../types.js';

/** Most fingerprints, node names and URLs that the copy remembers, of each kind. */
const REMEMBERED_COUNT_MAX = 64;

type Signs = Schemas['FormationSigns'];

/** A version of a document that a node has given to the copy. */
export interface Sample {
  collection: string;
  id: string;
  version: string;
}

/** What the copy knows about its formation. */
export interface Formation {
  fingerprints: string[];
  nodes: string[];
  /** The option `nodes` at the times when the copy was connected to this formation. */
  urls: string[];
  /** The last run of a node that belonged to it. A node gets other secrets only with a restart. */
  run: string;
  /** A node that shares no secret with this formation. */
  stranger?: {
    fingerprints: string[];
    /** Taken before the first sync with the stranger, whose own versions would prove nothing. */
    samples: Sample[];
    hasSynced?: boolean;
    isForeign?: boolean;
  };
}

/** `unsure` stands for a node that may be foreign, but has not caught up with its peers. */
export type Verdict = 'own' | 'unsure' | 'foreign';

/** The connection and the copy to check. */
export interface Encounter {
  api: Api;
  /** The name of the node. */
  node: string;
  /** Changes when the node restarts or is replaced. */
  run: string;
  urls: string[];
  /** Whether the app refuses to sync with a foreign node. */
  isPinned: boolean;
  load(): Promise<Formation | undefined>;
  store(formation?: Formation): Promise<void>;
  /** Returns whether the copy has neither synced collections nor unsent work, as after a logout. */
  isBlank(): Promise<boolean>;
  /** Returns nothing if the copy has neither documents nor unsent work. */
  sample(): Promise<Sample[] | undefined>;
  hasCaughtUp(): Promise<boolean>;
}

/** The status reports this error with the code `formation`. */
export class ForeignNode extends Error {
  constructor(url: string, isPinned: boolean) {
    const remedy = isPinned ? 'nothing syncs until you return to the earlier nodes, or' : 'empty the copy with logout(), or';
    super(`this copy has data from another formation, not the one at ${url}; ${remedy} open a separate copy with the option "name"`);
  }
}

const overlap = (one: string[], other: string[]) => one.some((item) => other.includes(item));

const joined = (earlier: string[] = [], later: string[]) => [...new Set([...later, ...earlier])].slice(0, REMEMBERED_COUNT_MAX);

async function signsOf(api: Api): Promise<Signs | undefined> {
  try {
    const signs = await api.json<Signs>('/formation');
    // A visitor gets no fingerprints.
    return signs.fingerprints.length ? signs : undefined;
  } catch (error) {
    // A gateway may pass only the routes that it knows.
    if (!hasStatus(error instanceof Offline ? error.cause : error, 200, 400, 403, 404, 405)) throw error;
  }
}

/**
 * Staging and production often have nodes with the same names, so a name counts only at a known URL. An invited node is the
 * exception, because it can be new, lack the former secrets and have only a part of the data, all at once.
 */
function isFamiliar(known: Formation, { nodes, invited }: Signs, { node, api }: Encounter): boolean {
  return overlap(known.nodes, [node, ...nodes]) && (invited || known.urls.includes(api.url));
}

async function hasAnyOf(api: Api, samples: Sample[]): Promise<boolean> {
  for (const collection of new Set(samples.map((sample) => sample.collection))) {
    const asked = samples.filter((sample) => sample.collection === collection);
    const request = { collection, filter: 'false', documents: asked.map(({ id, version }) => ({ id, seen: [version] })) };
    const found = await api.json<Schemas['LookupResults']>('/lookup', request).catch(unless(400, 403, 409, 422));
    if (found?.documents.some(({ version, behind }) => version && !behind)) return true;
  }
  return false;
}

/** Compares a node with the formation of the copy, and stores what it has learned. */
export async function checkFormation(encounter: Encounter): Promise<Verdict> {
  const { api, node, run, urls, isPinned, store } = encounter;
  let known = await encounter.load();
  if (known?.run === run && !known.stranger) return 'own';
  // A copy that was emptied can join any formation.
  if (known?.stranger && (await encounter.isBlank())) await store((known = undefined));
  const [signs, stranger] = [await signsOf(api), known?.stranger];
  // The copy has documents of both formations, so it is wrong at the nodes of either.
  const isMixed = stranger?.isForeign && stranger.hasSynced;
  if (!signs) return isMixed ? 'foreign' : 'own';
  const { fingerprints } = signs;
  const join = async (earlier?: Formation): Promise<Verdict> => {
    const nodes = joined(earlier?.nodes, [node, ...signs.nodes]);
    await store({ fingerprints: joined(earlier?.fingerprints, fingerprints), nodes, urls: joined(earlier?.urls, urls), run });
    return 'own';
  };
  if (!known) return join();
  const sharesSecret = overlap(known.fingerprints, fingerprints);
  // A node that knows the secrets of both sides proves that they are one formation after all.
  if (isMixed) return sharesSecret && overlap(stranger.fingerprints, fingerprints) ? join(known) : 'foreign';
  if (sharesSecret || isFamiliar(known, signs, encounter)) return join(known);
  const samples = stranger?.samples ?? (await encounter.sample());
  if (!samples) return join();
  // Asked first, so that the node cannot catch up between the two questions.
  const isForeign = (stranger?.isForeign && overlap(stranger.fingerprints, fingerprints)) || (await encounter.hasCaughtUp());
  if (await hasAnyOf(api, samples)) return join(known);
  await store({ ...known, stranger: { fingerprints, samples, isForeign, hasSynced: stranger?.hasSynced || !(isForeign && isPinned) } });
  return isForeign ? 'foreign' : 'unsure';
}
