// One device of a fleet: its rights, its space, its data usage, its problems and its last connections.
// @ts-check
import { html, useState } from "./preact.js";
import { call, documentLink, query } from "./api.js";
import { PendingNotice } from "./enrollment.js";
import { usePoll } from "./hooks.js";
import { Action, Command, Meter, Problem, Table, count, size, span } from "./parts.js";
import { Revoke, RevokedNotice } from "./revoke.js";
import { groupLink } from "./rights.js";
import { useSession } from "./session.js";
import { Claim, DeviceState, ago, clock, deviceLink, forecast, stateDetail, warning, warningName } from "./states.js";

/**
 * @typedef {import("./revoke.js").Revoked} Revoked
 * @typedef {import("./states.js").Leaf} Leaf
 * @typedef {{ kind: string, message: string }} Reported
 * @typedef {{ bytes: number, bytes_max: number | null } | null} Space
 * @typedef {{ hub: string, began_secs: number, duration_secs: number, reason: string | null }} Connection
 * @typedef {{ key: string, last_contact_secs: number | null, inactive_key?: boolean }} Key
 */

const POLL_MS = 3000;

/**
 * What the warnings mean for which the node has no message.
 * @type {Record<string, string>}
 */
const CAUSES = {
  silent: "no hub has heard from it, so anything that it has written since its last contact exists only on the device",
  files_missing: "its hub has been waiting for one of its files for hours; `peat-mesh-node status` on that hub names the file and the reason",
  refused: "see the reason above",
  wrong_clock: "its system clock differs from its hub's clock; correct it, because programs on the device may rely on it",
  low_space: "its applications won't be able to write once its disk is full or its store is almost at its limit; free space on the device, or raise the limit there",
  over_budget: "it keeps syncing, because a budget only warns; choose a longer sync interval, send less, or raise the budget of its group",
  will_exceed_budget: "this forecast for the end of the month is based on its usage over the last few days; choose a longer sync interval, send less, or raise the budget of its group",
};

/**
 * The same for the normal states.
 * @type {Record<string, string>}
 */
const NOTICES = {
  off: "it only needs attention if it stays silent beyond its silence limit",
  overdue: "it has not come back after its sleep, which is normal for a device that is switched off",
  unused_invitation: "no device has connected with this key so far",
  files_missing: "its hub is still waiting for one of its files",
  refused: "another hub has accepted it since then",
  wrong_clock: "many devices set their clock shortly after booting; this only needs attention if the clock stays wrong",
  low_space: "according to the device's own forecast, you don't need to act yet",
};

/** @param {{ name?: string }} properties Only admins have the page of a group. */
export const GroupName = ({ name }) => useSession().isAdmin && name ? html`<a href=${groupLink(name)}>${name}</a>` : name;

/** @param {string} title @param {Space} space */
const used = (title, space) => [title, space && (space.bytes_max === null ? size(space.bytes) : html`<${Meter} label=${title} used=${space} /> ${size(space.bytes)} of ${size(space.bytes_max)}`)];

/**
 * Links to the documents that a right covers.
 * @param {{ right: string }} properties A collection, or `collection/prefix`.
 */
function DocumentsLink({ right }) {
  const [collection, prefix] = right.split(/\/(.*)/);
  return useSession().canRead(collection) ? html`<a href=${documentLink(collection) + query({ prefix })}>${right}</a>` : right;
}

/** @param {string[] | null} names */
function collections(names) {
  if (!names?.length) return names && "nothing";
  return names.includes("*") ? html`<a href="#/documents">all</a>` : names.map((right, index) => html`${index > 0 && ", "}<${DocumentsLink} right=${right} />`);
}

/** @param {import("./states.js").Usage} usage */
const data = usage => usage && html`${size(usage.bytes)}<div class="faint">${size(usage.sent_bytes)} sent, ${size(usage.received_bytes)} received</div>`;

/** @param {Leaf} device */
function budget({ data_budget_bytes: bytes_max, usage_month: month }) {
  if (bytes_max === undefined) return "none";
  return html`${month && html`<${Meter} label="Monthly budget" used=${{ bytes: month.bytes, bytes_max }} /> `}${size(bytes_max)}`;
}

/** @param {Connection} connection */
const connectionRow = ({ hub, began_secs, duration_secs, reason }) => html`<tr><td>${ago(began_secs)}</td><td>${hub}</td><td>${span(duration_secs)}</td>
  <td class="wrap">${reason ?? "✓ connected"}</td></tr>`;

/** @param {Key} other */
const keyRow = other => html`<tr key=${other.key}><td><a href=${deviceLink(other.key)}><code>${other.key.slice(0, 10)}</code></a></td>
  <td>${ago(other.last_contact_secs)}</td><td>${other.inactive_key ? "no" : "yes"}</td></tr>`;

/**
 * Returns the facts under their headings. The content of a fact is null if the hubs do not know it.
 * @param {Leaf & Record<string, any>} device
 */
const facts = device => ({
  "Identity": [
    ["Host name", device.host ? html`<${Claim} host=${device.host} />` : null],
    ["Last address", device.address],
    ["Group", device.group ? html`<${GroupName} name=${device.group} />` : "none"],
    ["Reads", collections(device.read)],
    ["Writes", collections(device.write)],
    ["Key", html`<code>${device.key}</code>`],
  ],
  "At the last contact": [
    ["Last contact", ago(device.last_contact_secs)],
    ["Hub", device.hub],
    ["Waiting", count(device.waiting, "document")],
    ["Version", device.version],
    ["Running for", device.uptime_secs === null ? null : span(device.uptime_secs)],
    ["Clock", clock(device)],
    ["Silence limit", span(device.silence_limit_secs)],
  ],
  "Space": [
    used("Disk", device.disk),
    used("Store", device.store),
    used("Files", device.files),
    ["Forecast", forecast(device) ?? (device.space_forecast && "no growth measured")],
    used("Store on hub", device.store_share),
    used("Files on hub", device.files_share),
  ],
  "Data usage": [
    ["Today (UTC)", data(device.usage_today)],
    ["This month", data(device.usage_month)],
    ["Forecast", device.usage_forecast_bytes === undefined ? null : `${size(device.usage_forecast_bytes)} by the end of the month`],
    ["Monthly budget", budget(device)],
    ["Sync interval", device.sync_interval ?? "off: always connected"],
  ],
});

/** @param {{ device: Leaf & { problems: Reported[] } }} properties */
function Problems({ device }) {
  const { attention = [], notices = [] } = device;
  const problems = device.problems.filter(({ kind }) => kind !== "pending" || device.state !== "pending");
  const isNotice = (/** @type {Reported} */ { kind }) => notices.includes(kind) || notices.includes(`reports:${kind}`);
  /** @type {(mark: string, reported: Reported[], names: string[], causes: Record<string, string>) => unknown[]} */
  const items = (mark, reported, names, causes) => [
    ...reported.map(({ kind, message }) => names.includes(`reports:${kind}`)
      ? html`<b>${mark}${warningName(`reports:${kind}`)}</b>, in its own words: <q>${message}</q>` : html`<b>${mark}${warningName(kind)}</b>: ${message}`),
    ...names.filter(name => Object.hasOwn(causes, name)).map(name => html`<b>${mark}${warning(device, name)}</b>: ${causes[name]}`),
  ].map(content => html`<li>${content}</li>`);
  const wrong = items("✗ ", problems.filter(problem => !isNotice(problem)), attention, CAUSES);
  const normal = items("", problems.filter(isNotice), notices, NOTICES);
  return html`${wrong.length > 0 && html`<section class="card wrong"><h2>Problems</h2><ul class="checks">${wrong}</ul></section>`}
    ${normal.length > 0 && html`<section class="card"><h2>Notices</h2><ul class="checks">${normal}</ul></section>`}`;
}

/** @param {{ device: Leaf }} properties */
function DropAhead({ device: { name, key, ahead } }) {
  const [ordered, setOrdered] = useState(/** @type {number | null} */ (null));
  if (!ahead) return null;
  const drop = async () => {
    await call("POST", "/fleet/drop-ahead", { key, ahead });
    setOrdered(ahead);
  };
  const ask = `Make ${name} drop the ${count(ahead, "document")} for which it has more than the hubs? It may have the last copy of this data. To save the data, run "peat-mesh-node backup --ahead" on the device first.`;
  return html`<section class="hazard"><div><h2>Drop data that the hubs don't have</h2><p>The device may have the last copy of ${count(ahead, "document")}.</p></div>
    ${ordered === ahead ? html`<span role="status">Drop requested</span>` : html`<${Action} class="danger" ask=${ask} run=${drop}>Drop<//>`}</section>`;
}

/** @param {string} title @param {Leaf} [device] */
const heading = (title, device) => html`<p><a href="#/fleet">← All devices</a></p>
  <div class="bar"><h1>${title}</h1>${device && html`<${DeviceState} device=${device} /><span class="faint">${stateDetail(device)}</span>`}</div>`;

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
  const [device, error, again] = usePoll(path, POLL_MS, requests.poll);
  const head = heading(device?.name ?? id, device);
  if (!device) return html`${head}<${Problem} error=${error} />`;
  /** @type {{ other_keys: Key[] }} */
  const { other_keys } = device;
  const isPending = device.state === "pending";
  return html`${head}<${Problem} error=${error} />
    ${isPending && isAdmin && html`<${PendingNotice} endpoint=${device.key} approved=${again} />`}
    ${device.inactive_key && !isPending && html`<p class="notice">Another key of this name has connected later, so deliveries are counted for that key. This key can still sync until you revoke it.</p>`}
    ${device.refusal && html`<p class="notice">This hub rejected the device ${ago(device.refusal.ago_secs)}: ${device.refusal.reason}.</p>`}
    <${Problems} device=${device} />
    ${device.withdrawn && html`<section><h2>Data that it may no longer read</h2><p>It may still have documents from ${device.withdrawn.collections.join(", ")}: ${device.withdrawn.remedy}.</p></section>`}
    <div class="cards">${Object.entries(facts(device)).map(([heading, all]) => html`<section class="card"><h2>${heading}</h2>
      <dl>${all.map(([title, content]) => html`<dt>${title}</dt><dd class=${content ? "" : "faint"}>${content ?? "unknown"}</dd>`)}</dl></section>`)}</div>
    ${device.connections.length > 0 && html`<section><h2>Last connections</h2>
      <${Table} label="Last connections" heads=${["began", "hub", "lasted", "end"]} rows=${device.connections.map(connectionRow)} /></section>`}
    ${other_keys.length > 0 && html`<section><h2>Other keys with this name</h2>
      <${Table} label="Other keys" heads=${["key", "last contact", "counts in deliveries"]} rows=${other_keys.map(keyRow)} /></section>`}
    ${isAdmin && html`<${DropAhead} device=${device} /><section class="hazard"><div><h2>Lock this device out</h2><p>This cannot be undone.</p></div>
      <${Revoke} name=${device.name} endpoint=${device.key} others=${other_keys.map(other => other.key)} isPending=${isPending} send=${requests.revoke} done=${revoked} /></section>`}
    <${Command} path=${path} />`;
}

/** @param {{ id: string }} properties The name or key of the device. */
export function Device({ id }) {
  const [result, setResult] = useState(/** @type {Revoked | undefined} */ (undefined));
  // A revoked key has no page.
  return result ? html`${heading(result.name)}<${RevokedNotice} result=${result} />` : html`<${Page} id=${id} revoked=${setResult} />`;
}
