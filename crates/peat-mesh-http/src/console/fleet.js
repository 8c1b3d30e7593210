// The leaves of all hubs, in one table. The node filters, sorts and limits, because a fleet can have thousands of devices.
// @ts-check
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { BulkActions } from "./bulk.js";
import { Device, GroupName } from "./device.js";
import { Filters, fleetLink, fleetPath, readView } from "./filters.js";
import { usePoll } from "./hooks.js";
import { Action, Command, Problem, SortHead, count, size } from "./parts.js";
import { useSession } from "./session.js";
import { DeviceName, DeviceState, STATES, Warnings, ago, clock, stateCount, stateDetail, stateName } from "./states.js";

/**
 * @typedef {import("./states.js").Leaf} Leaf
 * @typedef {import("./states.js").Listing} Listing
 * @typedef {import("./filters.js").View} View
 * @typedef {[title: string, field: string, content: (device: Leaf) => unknown]} Column `field` sorts the column, and is the class of its cells.
 */

const PAGE_COUNT = 100;
const POLL_MS = 3000;

/** @param {import("./states.js").Usage} usage */
const used = usage => usage ? size(usage.bytes) : html`<span class="faint">unknown</span>`;

/** @type {Column[]} */
const COLUMNS = [
  ["device", "name", device => html`<${DeviceName} device=${device} />`],
  ["state", "state", device => html`<${DeviceState} device=${device} /><small>${stateDetail(device)}</small>`],
  ["group", "group", device => html`<${GroupName} name=${device.group} />`],
  ["last contact", "last_contact_secs", device => device.state !== "pending" && ago(device.last_contact_secs)],
  ["waiting", "waiting", device => device.waiting > 0 && count(device.waiting, "document")],
  ["space used", "used_percent", device => device.used_percent !== undefined && `${device.used_percent} %`],
  ["data this month", "usage_month", device => device.hub && used(device.usage_month)],
  ["version", "version", device => device.version],
  ["warnings", "attention", device => html`<${Warnings} device=${device} />`],
];

/** @type {Column[]} */
const FURTHER_COLUMNS = [
  ["hub", "hub", device => device.hub],
  ["last in sync", "last_in_sync_secs", device => ago(device.last_in_sync_secs)],
  ["data today", "usage_today", device => device.hub && used(device.usage_today)],
  ["to device", "bytes_sent", device => size(device.bytes_sent)],
  ["from device", "bytes_received", device => size(device.bytes_received)],
  ["clock", "clock_ahead_secs", clock],
  ["ahead", "ahead", device => device.ahead?.toLocaleString()],
];

/** @param {Listing} fleet */
const summary = fleet => `${count(fleet.count, "device")}: ` + [
  ...Object.keys(STATES).filter(state => stateCount(fleet, state) > 0).map(state => `${stateCount(fleet, state).toLocaleString()} ${stateName(state)}`),
  ...fleet.files_missing > 0 ? [`${fleet.files_missing.toLocaleString()} with files missing`] : [],
].join(", ");

/** Points to the leaves, which the picture of the mesh leaves out. */
export function FleetLink() {
  /** @type {Listing | undefined} */
  const fleet = usePoll("/fleet?limit=0", 5000)[0];
  return fleet && fleet.count > 0 && html`<p>The picture leaves out the <a href="#/fleet">fleet</a> of ${summary(fleet)}.</p>`;
}

/** @param {{ path: string[] }} properties */
export const Fleet = ({ path }) => path.length > 0 ? html`<${Device} key=${path.join("/")} id=${path.join("/")} />` : html`<${Devices} view=${readView()} />`;

/** @param {{ view: View, page: number, matches: number }} properties */
function Pager({ view, page, matches }) {
  const last = Math.ceil(matches / PAGE_COUNT);
  /** @type {(number: number, title: string) => unknown} */
  const turn = (number, title) => html`<a class="button" href=${fleetLink({ ...view, page: number > 1 ? String(number) : undefined })} onClick=${() => scrollTo(0, 0)}>${title}</a>`;
  return (last > 1 || page > 1) && html`<nav class="bar" aria-label="Pages">${page > 1 && turn(Math.min(page - 1, last), "Previous")}
    ${page <= last && html`<span>Page ${page} of ${last}</span>`}${page < last && turn(page + 1, "Next")}</nav>`;
}

/** @param {{ view: View }} properties */
function Devices({ view }) {
  const { isAdmin } = useSession();
  // By key, so that an order reaches exactly the devices that the admin has seen, also after the list has changed.
  const [selected, setSelected] = useState(/** @type {Map<string, Leaf>} */ (new Map()));
  const page = Math.max(1, Math.floor(Number(view.page)) || 1);
  const path = fleetPath(view, { offset: (page - 1) * PAGE_COUNT || undefined, limit: PAGE_COUNT });
  const [answer, error, again] = usePoll(path, POLL_MS, async (method, path) => ({ path, fleet: await call(method, path) }));
  /** @type {Listing | undefined} */
  const fleet = answer?.fleet;
  // The rows of the filter before must not pass for those of this one.
  const isCurrent = answer?.path === path;
  const isFiltered = Boolean(view.search || view.state || view.group || view.warning);
  const columns = view.columns === "all" ? [...COLUMNS, ...FURTHER_COLUMNS] : COLUMNS;
  const devices = fleet && (isCurrent || !error) ? fleet.devices : [];
  /** @type {(some: Leaf[]) => void} */
  const select = some => setSelected(now => new Map([...now, ...some.map(device => /** @type {const} */ ([device.key, device]))]));
  /** @type {(keys: string[]) => void} */
  const unselect = keys => setSelected(now => {
    const next = new Map(now);
    for (const key of keys) next.delete(key);
    return next;
  });
  /** @type {(label: string, some: Leaf[]) => unknown} */
  const box = (label, some) => {
    const isChecked = some.every(({ key }) => selected.has(key));
    return html`<input type="checkbox" aria-label=${label} checked=${isChecked} disabled=${!isCurrent} onChange=${() => isChecked ? unselect(some.map(({ key }) => key)) : select(some)} />`;
  };
  const row = (/** @type {Leaf} */ device) => html`<tr key=${device.key}>${isAdmin && html`<td class="choice">${box(`Select ${device.name}`, [device])}</td>`}
    ${columns.map(([, field, content]) => html`<td class=${field}>${content(device)}</td>`)}</tr>`;
  const sort = (/** @type {string} */ order) => { location.hash = fleetLink({ ...view, order, page: undefined }); };
  const shown = new Map(devices.map(device => [device.key, device]));
  const finish = (/** @type {string[]} */ keys) => {
    unselect(keys);
    again();
  };
  if (fleet?.count === 0) {
    return html`<h1>Fleet</h1><${Problem} error=${error} />
      <p>This node doesn't know of any leaves. A leaf is a device that connects only to a hub, which is a node that has the secret. To invite a leaf, <a href="#/groups">create a group</a> on a hub.</p><${Command} path=${path} />`;
  }
  return html`<div class="bar"><h1>Fleet</h1>${fleet && html`<span class="faint">${summary(fleet)}</span>`}</div><${Problem} error=${error} />
    ${fleet?.lost_settings?.map(lost => html`<${Problem} error=${lost} />`)}
    <${Filters} view=${view} fleet=${fleet} />
    <div class="bar caption"><span role="status">${fleet && isCurrent && isFiltered && `${fleet.matches.toLocaleString()} of ${count(fleet.count, "device")}`}</span>
      ${isFiltered && html`<a href=${fleetLink({ order: view.order, columns: view.columns })}>Show all devices</a>`}
      ${isAdmin && fleet && isCurrent && fleet.matches > 1 && html`<${Action} class="plain" run=${async () => select((await call("GET", fleetPath(view))).devices)}>Select all ${fleet.matches.toLocaleString()}<//>`}
      <a class="columns-switch" href=${fleetLink({ ...view, columns: view.columns ? undefined : "all" })}>${view.columns ? "Fewer columns" : "More columns"}</a></div>
    ${devices.length > 0 && html`<div class="scroll" tabindex="0" role="region" aria-label="Devices" aria-busy=${!isCurrent}><table class="devices">
      <thead><tr>${isAdmin && html`<td class="choice">${box("Select this page", devices)}</td>`}
        ${columns.map(([title, field]) => html`<${SortHead} title=${title} field=${field} order=${view.order ?? "name"} sort=${sort} />`)}</tr></thead>
      <tbody>${devices.map(row)}</tbody></table></div>`}
    ${fleet && html`<${Pager} view=${view} page=${page} matches=${fleet.matches} />`}
    ${devices.length > 0 && html`<p class="faint">The row of a connected device can be up to a minute old.${view.columns && " The bytes to and from a device count only its current or last connection."}</p>`}
    <${Command} path=${path} />
    ${isAdmin && html`<${BulkActions} selected=${[...selected].map(([key, device]) => shown.get(key) ?? device)} finish=${finish} />`}`;
}
