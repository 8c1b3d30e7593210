// The first view at a hub. It says whether anything is wrong, and links to the list of each kind of thing.
// @ts-check
import { html } from "./preact.js";
import { call, documentLink } from "./api.js";
import { conflictPages } from "./conflicts.js";
import { fleetLink, fleetPath } from "./filters.js";
import { usePoll } from "./hooks.js";
import { Command, Meter, Problem, count, span } from "./parts.js";
import { risks } from "./risks.js";
import { amounts } from "./space.js";
import { DeviceName, DeviceState, STATES, State, Warnings, ago, stateCount, stateDetail, warningName } from "./states.js";

/**
 * @typedef {import("./states.js").Leaf} Leaf
 * @typedef {import("./states.js").Listing} Listing
 * @typedef {import("./filters.js").View} View
 * @typedef {import("./space.js").Resource} Resource
 * @typedef {{ found: { collection: string, id: string }[], failed: string[], checked: number, isWhole: boolean }} ConflictCount
 * @typedef {{ text: string, link: string }} Finding
 */

const SHOWN_COUNT = 5;
const POLL_MS = 5000;
/** Each request makes the hub read its whole fleet, so the lists that are less urgent ask less often. */
const SLOW_POLL_MS = 30_000;
/** The search for conflicts reads each document, so it ends after this long, in milliseconds. The view Conflicts searches to the end. */
const CONFLICTS_MS_MAX = 3000;
const CONFLICTS_POLL_MS = 300_000;
const NEEDY = { warning: "any", order: "-attention" };

/** @returns {Promise<ConflictCount>} */
async function countConflicts() {
  /** @type {ConflictCount} */
  const all = { found: [], failed: [], checked: 0, isWhole: true };
  const until = performance.now() + CONFLICTS_MS_MAX;
  for await (const { found, failed, checked } of conflictPages()) {
    all.found.push(...found);
    all.failed.push(...failed);
    all.checked += checked;
    if (performance.now() > until) return { ...all, isWhole: false };
  }
  return all;
}

/** @param {number} number @param {string} one @param {string} several */
const subject = (number, one, several) => `${number.toLocaleString()} ${number === 1 ? one : several}`;

/**
 * Returns what is wrong with this node itself.
 * @param {Record<string, any>} sync @param {{ checks: { name: string, ok: boolean, detail: string }[] }} ready @param {{ online?: boolean }} node
 * @returns {Finding[]}
 */
const hubFindings = (sync, ready, node) => [
  ...node.online === false ? [{ text: "Someone has cut this hub's network.", link: "#/mesh" }] : [],
  ...sync.in_sync ? [] : [{ text: `Not in sync: ${sync.summary}.`, link: "#/mesh" }],
  ...sync.clock ? [{ text: `Wrong clock: ${sync.clock.warning}.`, link: "#/mesh" }] : [],
  ...risks(sync.blobs).map(({ text }) => ({ text: `${text}.`, link: "#/mesh" })),
  ...ready.checks.filter(check => !check.ok).map(check => ({ text: `${check.name}: ${check.detail}.`, link: "#/node" })),
];

/** @param {{ title: string, number?: number, link: string, more: string, isWide?: boolean, children: unknown }} properties `number` counts what is wrong. */
const Card = ({ title, number, link, more, isWide, children }) => html`<section class=${`card ${number ? "wrong" : ""} ${isWide ? "wide" : ""}`} aria-label=${title}>
  <div class="bar"><h2>${title}${Boolean(number) && html` <span class="badge">${number?.toLocaleString()}</span>`}</h2><a href=${link}>${more}</a></div>${children}</section>`;

/** @param {{ devices: Leaf[], total: number, note: (device: Leaf) => unknown }} properties */
const SomeDevices = ({ devices, total, note }) => html`<ul class="rows">${devices.map(device => html`<li key=${device.key}><div><${DeviceName} device=${device} /></div><div>${note(device)}</div></li>`)}</ul>
  ${total > devices.length && html`<p class="faint">and ${(total - devices.length).toLocaleString()} more</p>`}`;

/** @param {{ view: View, total: number, note: (device: Leaf) => unknown }} properties A change of `total` renews the list at once. */
function FirstDevices({ view, total, note }) {
  const path = fleetPath(view, { limit: SHOWN_COUNT });
  const [polled, error] = usePoll(path, SLOW_POLL_MS, call, total);
  return html`<${Problem} error=${error} />${polled && html`<${SomeDevices} devices=${polled.devices} total=${polled.matches} note=${note} />`}`;
}

/** @param {{ fleet: Listing }} properties */
const States = ({ fleet }) => html`<nav class="tiles" aria-label="Devices by state"><a href="#/fleet"><b>${fleet.count.toLocaleString()}</b><span>all devices</span></a>
  ${Object.entries(STATES).map(([state, meaning]) => html`<a key=${state} href=${fleetLink({ state })} title=${meaning} class=${fleet.states[state] ? "" : "faint"}>
    <b>${stateCount(fleet, state).toLocaleString()}</b><${State} state=${state} /></a>`)}
  <a href=${fleetLink({ warning: "files_missing" })} title="a hub is waiting for one of its files" class=${fleet.files_missing ? "" : "faint"}>
    <b>${fleet.files_missing.toLocaleString()}</b><span class="status syncing">files missing</span></a></nav>`;

/** @param {{ fleet: Listing }} properties Its devices are those with the most reasons for attention. */
const Attention = ({ fleet }) => html`<${Card} title="Warnings" number=${fleet.need_attention} link=${fleetLink(NEEDY)} more="All that need attention" isWide=${fleet.need_attention > 0}>
  ${fleet.lost_settings?.map(lost => html`<${Problem} error=${lost} />`)}
  ${fleet.need_attention === 0 && html`<p class="faint">No device needs attention.</p>`}
  ${fleet.need_attention > 1 && html`<p class="hints">${Object.entries(fleet.attention).map(([name, number]) =>
    html`<a key=${name} class="button" href=${fleetLink({ warning: name })}>${warningName(name)}: ${number.toLocaleString()}</a>`)}</p>`}
  <${SomeDevices} devices=${fleet.devices} total=${fleet.need_attention} note=${(/** @type {Leaf} */ device) => html`<${Warnings} device=${device} /><small><${DeviceState} device=${device} /></small>`} />
  ${Object.entries(fleet.warnings ?? {}).filter(([name]) => !Object.hasOwn(fleet.attention, name)).map(([name, number]) =>
    html`<p key=${name} class="faint">Until the next connection: <a href=${fleetLink({ warning: name })}>${warningName(name)}</a>, ${count(number, "device")}.</p>`)}<//>`;

/** @param {{ conflicts?: ConflictCount, error?: Error }} properties */
function Conflicts({ conflicts, error }) {
  const { found = [], failed = [], checked = 0, isWhole = false } = conflicts ?? {};
  return html`<${Card} title="Conflicts" number=${found.length} link="#/conflicts" more="All conflicts"><${Problem} error=${error} />
    <ul class="rows">${found.slice(0, SHOWN_COUNT).map(({ collection, id }) => html`<li key=${documentLink(collection, id)}><div><a href=${documentLink(collection, id)}>${collection}/${id}</a></div></li>`)}</ul>
    ${!error && html`<p class="faint">${conflicts ? `${found.length.toLocaleString()} of ${isWhole ? "" : "the first "}${count(checked, "document")} with history had conflicts at the last search.` : "Searching…"}</p>`}
    ${failed.length > 0 && html`<p class="behind">Not checked: ${failed.slice(0, SHOWN_COUNT).join(", ")}</p>`}<//>`;
}

/** @param {{ resources: Resource[], low: number }} properties `low` counts the devices that are low on space. */
const Space = ({ resources, low }) => html`<${Card} title="Space" number=${low + resources.filter(one => one.warning).length} link="#/node" more="Space on this hub">
  <dl>${resources.map(one => html`<dt>${one.name}</dt><dd class=${one.warning ? "behind" : ""}><${Meter} label=${`Used ${one.name}`} used=${one} /> ${amounts(one)}
    ${one.warning && one.full_in_secs !== null && `, full in ${span(one.full_in_secs)}`}</dd>`)}</dl>
  <p><a href=${fleetLink({ warning: low > 0 ? "low_space" : undefined, order: low > 0 ? "-attention" : "-used_percent" })}>${low > 0 ? `${subject(low, "device is", "devices are")} low on space` : "Space on the devices"}</a></p><//>`;

/** @param {{ state?: Record<string, any>, node?: Record<string, any> }} properties The responses of `/sync` and `/node`. */
export function Overview({ state: sync, node }) {
  const path = fleetPath(NEEDY, { limit: SHOWN_COUNT });
  const polls = [usePoll(path, POLL_MS), usePoll("/ready", POLL_MS), usePoll("/space", POLL_MS)];
  const [fleet, ready, space] = polls.map(([value]) => value);
  const error = polls.map(([, error]) => error).find(Boolean);
  const [conflicts, conflictsError] = usePoll("/conflicts", CONFLICTS_POLL_MS, countConflicts);
  if (!fleet || !ready || !node || !space || !sync) return html`<h1>Overview</h1><${Problem} error=${error} />`;
  /** @type {Listing} */
  const { states: { pending, off }, need_attention, attention, files_missing } = fleet;
  const findings = hubFindings(sync, ready, node);
  /** @type {string[]} */
  const wrong = [
    error && "This page is out of date",
    need_attention > 0 && `${need_attention === 1 ? `${fleet.devices[0].name} needs` : `${count(need_attention, "device")} need`} attention`,
    pending > 0 && `${subject(pending, "new device is waiting", "new devices are waiting")} for approval`,
    findings.length > 0 && `This hub has ${count(findings.length, "problem")}`,
    space.resources.some((/** @type {Resource} */ one) => one.warning) && "This hub is running out of space",
    conflicts?.found.length > 0 && `${subject(conflicts.found.length, "document has", "documents have")} conflicts`,
  ].filter(Boolean);
  const rest = wrong.length > 0 ? wrong.slice(1) : [off > 0 && `${subject(off, "device is", "devices are")} off`,
    files_missing > 0 && `Files from ${count(files_missing, "device")} have not arrived yet`, !conflicts?.isWhole && "Not all documents have been checked for conflicts"];
  return html`<div class=${`verdict ${wrong.length > 0 ? "wrong" : ""}`} role="status"><h1>${wrong[0] ?? "Nothing needs attention"}</h1>
      <p>${rest.filter(Boolean).map(sentence => `${sentence}. `)}</p></div><${Problem} error=${error} />
    <${States} fleet=${fleet} />
    <div class="cards"><${Attention} fleet=${fleet} />
      <${Card} title="Waiting for approval" number=${pending} link=${fleetLink({ state: "pending" })} more="All pending devices">
        ${pending > 0 ? html`<${FirstDevices} view=${{ state: "pending" }} total=${pending} note=${(/** @type {Leaf} */ device) => html`pending ${stateDetail(device)}<small>${device.group}</small>`} />`
          : html`<p class="faint">No device is asking this hub for approval.</p>`}<//>
      <${Card} title="Longest without contact" link=${fleetLink({ state: "off", order: "-last_contact_secs" })} more="All devices that are off">
        ${off > 0 ? html`<${FirstDevices} view=${{ state: "off", order: "-last_contact_secs" }} total=${off}
          note=${(/** @type {Leaf} */ device) => html`${ago(device.last_contact_secs)}<small>${device.waiting > 0 && `${subject(device.waiting, "document waiting", "documents waiting")}`}</small>`} />`
          : html`<p class="faint">No device is off.</p>`}<//>
      <${Conflicts} conflicts=${conflicts} error=${conflictsError} />
      <${Space} resources=${space.resources} low=${attention.low_space ?? 0} />
      <${Card} title="This hub" number=${findings.length} link="#/mesh" more="Its connections">
        ${findings.length > 0 ? html`<ul class="rows">${findings.map(({ text, link }) => html`<li key=${link}><div><a class="behind" href=${link}>${text}</a></div></li>`)}</ul>`
          : html`<p class="faint">Ready, and running for ${span(Math.max(1, node.uptime_secs))}. ${sync.summary[0].toUpperCase() + sync.summary.slice(1)}.</p>`}<//></div>
    <${Command} path=${path} />`;
}
