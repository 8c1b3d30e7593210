// One device of a fleet: its rights, its space, its problems and its last connections.
// @ts-check
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { usePoll } from "./hooks.js";
import { Command, Problem, Table, moment, size, span } from "./parts.js";
import { Revoke, RevokedNotice } from "./revoke.js";
import { groupLink } from "./rights.js";
import { useSession } from "./session.js";

/**
 * @typedef {import("./revoke.js").Revoked} Revoked
 * @typedef {{ bytes: number, bytes_max: number | null } | null} Space
 * @typedef {{ hub: string, began_secs: number, duration_secs: number, reason: string | null }} Connection
 * @typedef {{ key: string, last_contact_secs: number | null, inactive_key?: boolean }} Key
 */

const POLL_MS = 3000;

/** @param {string} nameOrKey */
export const deviceLink = nameOrKey => `#/fleet/${encodeURIComponent(nameOrKey)}`;

/** @param {number | null} seconds */
export const ago = seconds => seconds === null ? "never" : seconds < 1 ? "now" : `${span(seconds)} ago`;

/** @param {{ state?: string, due_at?: string }} device One that is not connected. */
export const absence = ({ state, due_at }) => !due_at ? "off" : state === "asleep" ? `asleep, due ${moment(due_at)}` : `off, was due ${moment(due_at)}`;

/** @param {{ name?: string }} properties Only admins have the page of a group. */
export const GroupName = ({ name }) => useSession().isAdmin && name ? html`<a href=${groupLink(name)}>${name}</a>` : name;

/** @param {Space} space */
const used = space => space && size(space.bytes) + (space.bytes_max === null ? "" : ` of ${size(space.bytes_max)}`);

/** @param {string[] | null} names */
const collections = names => names && (names.includes("*") ? "all" : names.join(", ") || "nothing");

/** @param {Connection} connection */
const connectionRow = ({ hub, began_secs, duration_secs, reason }) => html`<tr><td>${ago(began_secs)}</td><td>${hub}</td><td>${span(duration_secs)}</td>
  <td class="wrap">${reason ?? "✓ connected"}</td></tr>`;

/** @param {Key} other */
const keyRow = other => html`<tr key=${other.key}><td><a href=${deviceLink(other.key)}><code>${other.key.slice(0, 10)}</code></a></td>
  <td>${ago(other.last_contact_secs)}</td><td>${other.inactive_key ? "no" : "yes"}</td></tr>`;

/**
 * Returns the title and the content of each fact. The content is null if the hubs do not know it.
 * @param {Record<string, any>} device
 */
const facts = device => [
  ["State", device.due_at ? absence(device) : device.state.replace("_", " ")],
  ["Group", device.group ? html`<${GroupName} name=${device.group} />` : "none"],
  ["Hub", device.hub],
  ["Last contact", ago(device.last_contact_secs)],
  ["Version", device.version],
  ["Running for", device.uptime_secs === null ? null : span(device.uptime_secs)],
  ["Reads", collections(device.read)],
  ["Writes", collections(device.write)],
  ["Disk", used(device.disk)],
  ["Store", used(device.store)],
  ["Files", used(device.files)],
  ["Share of this hub's store", used(device.store_share)],
  ["Share of this hub's files", used(device.files_share)],
  ["Key", html`<code>${device.key}</code>`],
];

/** @param {string} title */
const heading = title => html`<p><a href="#/fleet">All devices</a></p><h1>${title}</h1>`;

/** Returns the requests of a page. A revocation ends the polls, which would report the key as unknown before its answer has arrived. */
function pageRequests() {
  let polls = new AbortController();
  /** @type {typeof call} */
  const poll = (method, path) => {
    const { signal } = polls;
    return call(method, path, undefined, {}, signal).catch(error => signal.aborted ? undefined : Promise.reject(error));
  };
  /** @type {typeof call} */
  const revoke = (...request) => {
    polls.abort();
    return call(...request).catch(error => {
      polls = new AbortController();
      throw error;
    });
  };
  return { poll, revoke };
}

/** @param {{ id: string, revoked: (result: Revoked) => void }} properties */
function Page({ id, revoked }) {
  const { isAdmin } = useSession();
  const path = `/fleet/devices/${encodeURIComponent(id)}`;
  const [requests] = useState(pageRequests());
  const [device, error] = usePoll(path, POLL_MS, requests.poll);
  const head = heading(device?.name ?? id);
  if (!device) return html`${head}<${Problem} error=${error} />`;
  /** @type {{ problems: { kind: string, message: string }[], other_keys: Key[] }} */
  const { problems, other_keys } = device;
  const isPending = device.state === "pending";
  return html`${head}<${Problem} error=${error} />
    ${isPending && isAdmin && html`<p class="notice">This device gets nothing until you <a href=${groupLink(device.group)}>approve it in its group</a>.</p>`}
    ${device.inactive_key && !isPending && html`<p class="notice">Another key of this name has connected later, and counts in deliveries. This key can still sync until you revoke it.</p>`}
    ${device.refusal && html`<p class="notice">This hub refused the device ${ago(device.refusal.ago_secs)}: ${device.refusal.reason}.</p>`}
    ${problems.length > 0 && html`<section><h2>Problems</h2><ul class="checks">${problems.map(({ kind, message }) => html`<li class="behind"><b>✗ ${kind}</b> ${message}</li>`)}</ul></section>`}
    ${device.withdrawn && html`<section><h2>Data that it may no longer read</h2><p>It can still have documents of ${device.withdrawn.collections.join(", ")}: ${device.withdrawn.remedy}.</p></section>`}
    <section><h2>At the last contact</h2><dl>${facts(device).map(([title, content]) => html`<dt>${title}</dt><dd class=${content ? "" : "faint"}>${content ?? "unknown"}</dd>`)}</dl></section>
    ${device.connections.length > 0 && html`<section><h2>Last connections</h2>
      <${Table} label="Last connections" heads=${["began", "hub", "lasted", "end"]} rows=${device.connections.map(connectionRow)} /></section>`}
    ${other_keys.length > 0 && html`<section><h2>Other keys with this name</h2>
      <${Table} label="Other keys" heads=${["key", "last contact", "counts in deliveries"]} rows=${other_keys.map(keyRow)} /></section>`}
    ${isAdmin && html`<div class="bar"><${Revoke} name=${device.name} endpoint=${device.key} others=${other_keys.map(other => other.key)} isPending=${isPending} send=${requests.revoke} done=${revoked} /></div>`}
    <${Command} path=${path} />`;
}

/** @param {{ id: string }} properties The name or key of the device. */
export function Device({ id }) {
  const [result, setResult] = useState(/** @type {Revoked | undefined} */ (undefined));
  // A revoked key has no page.
  return result ? html`${heading(result.name)}<${RevokedNotice} result=${result} />` : html`<${Page} id=${id} revoked=${setResult} />`;
}
