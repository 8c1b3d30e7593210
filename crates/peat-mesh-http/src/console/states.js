// How a device is named, and what its state and its warnings are called. All views of a fleet use these words.
// @ts-check
import { html } from "./preact.js";
import { moment, size, span } from "./parts.js";

/** @typedef {{ bytes: number, sent_bytes: number, received_bytes: number } | null} Usage Null if the hubs do not know it. */

/**
 * A row of `/fleet`.
 * @typedef {object} Leaf
 * @property {string} name
 * @property {string} key
 * @property {string} state
 * @property {boolean} files_missing
 * @property {string} [host]
 * @property {string} [address]
 * @property {string} [group]
 * @property {string | null} hub
 * @property {number | null} last_contact_secs
 * @property {number | null} last_in_sync_secs
 * @property {number} [pending_secs]
 * @property {string} [due_at]
 * @property {number} waiting
 * @property {number} bytes_sent
 * @property {number} bytes_received
 * @property {Usage} usage_today
 * @property {Usage} usage_month
 * @property {number} [usage_forecast_bytes]
 * @property {number} [data_budget_bytes]
 * @property {string | null} version
 * @property {number | null} clock_ahead_secs
 * @property {number | null} ahead
 * @property {number} [used_percent]
 * @property {{ resource: string, full_in_secs: number | null, warning: boolean }} [space_forecast]
 * @property {number} silence_limit_secs
 * @property {string[]} [attention]
 * @property {string[]} [notices]
 * @property {string[]} [warnings]
 * @property {string[]} [paused]
 * @property {{ collection: string }[]} [stranded]
 * @property {boolean} [inactive_key]
 */

/**
 * The response of `/fleet`.
 * @typedef {object} Listing
 * @property {number} count
 * @property {number} matches
 * @property {number} need_attention
 * @property {number} up_to_date
 * @property {number} files_missing
 * @property {Record<string, number>} states
 * @property {Record<string, number>} groups
 * @property {Record<string, number>} attention
 * @property {Record<string, number>} notices
 * @property {Record<string, number>} [warnings]
 * @property {{ message: string }[]} [lost_settings]
 * @property {Leaf[]} devices
 */

/** Smaller differences of clocks can come from the delay of a link. In seconds. */
const CLOCK_SECS_MIN = 2;
/** Begins the name of a problem that a device reports itself. */
const OWN_REPORT = "reports:";

/**
 * What each state means, in the order in which they are shown.
 * @type {Record<string, string>}
 */
export const STATES = {
  in_sync: "connected, with nothing left to sync",
  syncing: "connected, and documents are on their way",
  asleep: "disconnected until its next sync",
  paused: "connected, but a collection doesn't sync because the hubs have lost one of its settings",
  off: "not connected",
  invited: "has never connected",
  pending: "waiting for approval",
};

/** @type {Record<string, string>} */
const WARNINGS = {
  duplicate: "running twice",
  over_share: "over its quota",
  needs_upgrade: "needs an upgrade",
  needs_invitation: "needs a group or a new invitation",
  refuses_writes: "rejects writes",
  stranded_writes: "cannot deliver writes",
  outdated: "outdated (missing a change to its group)",
  not_renewed: "doesn't have the new secret yet",
  hubs_unreached: "cannot reach any of its group's addresses",
  group_lost: "has lost its group",
  paused: "waiting for a lost setting",
  ahead: "has documents that the hubs are missing",
  off: "off",
  overdue: "has missed its sync",
  unused_invitation: "invitation not used yet",
  silent: "silent for too long",
  files_missing: "files missing",
  refused: "rejected by this hub",
  wrong_clock: "wrong clock",
  low_space: "low on space",
  over_budget: "over its data budget",
  will_exceed_budget: "will exceed its data budget",
};

/** @param {string} nameOrKey */
export const deviceLink = nameOrKey => `#/fleet/${encodeURIComponent(nameOrKey)}`;

/** @param {number | null} seconds */
export const ago = seconds => seconds === null ? "never" : seconds < 1 ? "now" : `${span(seconds)} ago`;

/**
 * Returns the name that `peat-mesh-node fleet` prints.
 * @param {string} state
 */
export const stateName = state => state.replace("_", " ");

/** @param {string} name One of `attention` or `notices`. */
export const warningName = name => name.startsWith(OWN_REPORT) ? `reports a problem (${name.slice(OWN_REPORT.length).replaceAll("_", " ")})` : WARNINGS[name] ?? name;

/** @param {Leaf} device */
export function clock({ clock_ahead_secs: ahead }) {
  if (ahead === null) return null;
  return Math.abs(ahead) < CLOCK_SECS_MIN ? "correct" : `${span(Math.abs(ahead))} ${ahead > 0 ? "ahead" : "behind"}`;
}

/** @param {Leaf} device @param {number | undefined} bytes */
const ofBudget = ({ data_budget_bytes: budget }, bytes) => bytes === undefined || budget === undefined ? null : `${size(bytes)} of ${size(budget)}`;

/**
 * Returns what a device expects to run out of; null if it expects nothing.
 * @param {Leaf} device
 */
export function forecast({ space_forecast: it }) {
  if (!it || it.full_in_secs === null) return it?.warning ? `${it.resource} nearly full` : null;
  return `${it.resource} full in about ${span(Math.max(1, it.full_in_secs))}`;
}

/**
 * Returns a warning with its details.
 * @param {Leaf} device @param {string} name
 */
export function warning(device, name) {
  /** @type {Record<string, string | null | undefined>} */
  const details = {
    stranded_writes: device.stranded?.map(one => one.collection).join(" and "),
    paused: device.paused?.join(" and "),
    wrong_clock: clock(device),
    silent: `limit: ${span(device.silence_limit_secs)}`,
    low_space: device.space_forecast?.warning ? forecast(device) : `${device.used_percent} % used`,
    over_budget: ofBudget(device, device.usage_month?.bytes),
    will_exceed_budget: ofBudget(device, device.usage_forecast_bytes),
  };
  return warningName(name) + (details[name] ? ` (${details[name]})` : "");
}

/**
 * Only what needs attention stands out. The other warnings end when the device connects.
 * @param {{ device: Leaf }} properties
 */
export const Warnings = ({ device }) => (device.attention ?? device.warnings) && html`<span class=${device.attention ? "behind" : "faint"}>${
  [...new Set([...device.attention ?? [], ...device.warnings ?? []])].map(name => warning(device, name)).join(", ")}</span>`;

/** @param {{ state: string }} properties */
export const State = ({ state }) => html`<span class=${`status ${state}`} title=${STATES[state]}>${stateName(state)}</span>`;

/**
 * The state of one device. People would take "in sync" to include its files.
 * @param {{ device: Leaf }} properties
 */
export const DeviceState = ({ device: { state, files_missing } }) => state === "in_sync" && files_missing
  ? html`<span class="status syncing" title="its documents have arrived, but some of its files have not">files missing</span>` : html`<${State} state=${state} />`;

/**
 * Returns how many devices are shown with a state.
 * @param {Listing} fleet @param {string} state
 */
export const stateCount = (fleet, state) => state === "in_sync" ? fleet.up_to_date : fleet.states[state];

/**
 * Returns what the state alone leaves open.
 * @param {Leaf} device
 */
export const stateDetail = ({ state, due_at, pending_secs, inactive_key, files_missing }) => [
  due_at && `${state === "asleep" ? "due" : "was due"} ${moment(due_at)}`,
  pending_secs !== undefined && `for ${span(Math.max(1, pending_secs))}`,
  files_missing && state !== "in_sync" && "files missing",
  inactive_key && "inactive key",
].filter(Boolean).join(", ");

/** @param {{ host?: string | null }} properties */
export const Claim = ({ host }) => host && html`<span title="The device reports this name itself, so it is not verified.">calls itself <q>${host}</q></span>`;

/**
 * The name as a link, and below it what else tells the device from others.
 * @param {{ device: { name: string, key: string, host?: string | null, address?: string | null } }} properties
 */
export function DeviceName({ device: { name, key, host, address } }) {
  const hasClaim = host && host !== name;
  return html`<a href=${deviceLink(key)} title=${`${name}, key ${key.slice(0, 10)}`}>${name}</a>
    ${(hasClaim || address) && html`<small>${hasClaim && html`<${Claim} host=${host} />`}${hasClaim && address && " · "}${address}</small>`}`;
}
