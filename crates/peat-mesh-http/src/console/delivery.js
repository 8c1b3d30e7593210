// Which devices of a fleet have a document and its files.
// @ts-check
import { html, useState } from "./preact.js";
import { call, query } from "./api.js";
import { useLoaded, usePoll } from "./hooks.js";
import { Command, Problem, Select, Table, count, span } from "./parts.js";
import { deviceLink } from "./states.js";

/**
 * @typedef {object} Device
 * @property {string} name
 * @property {string} key
 * @property {"delivered" | "pending" | "unknown"} state
 * @property {boolean | null} has_document
 * @property {string} [reason]
 * @property {boolean} connected
 * @property {number | null} last_contact_secs
 */

const POLL_MS = 2000;
const STATES = [["", "all"], ["pending", "pending"], ["unknown", "unknown"], ["delivered", "delivered"]];

/** @param {Device} device */
function describeState({ state, has_document }) {
  if (state === "delivered") return "✓ delivered";
  return has_document ? `has the document, files ${state}` : state;
}

/** @param {Device} device */
function describeContact({ connected, last_contact_secs }) {
  if (connected) return "connected";
  return last_contact_secs === null ? "never" : `${span(last_contact_secs)} ago`;
}

/** @param {Device} device */
const row = device => html`<tr key=${device.key}><td><a href=${deviceLink(device.key)}>${device.name}</a></td>
  <td class="wrap">${describeState(device)}${device.reason && `: ${device.reason}`}</td><td>${describeContact(device)}</td></tr>`;

/** @param {{ path: string }} properties */
function Devices({ path }) {
  const [view, setView] = useState(/** @type {{ state: string, after?: string }} */ ({ state: "" }));
  const page = `${path}/sync${query(view)}`;
  const [found, error] = usePoll(page, POLL_MS);
  const next = found?.delivery?.next;
  return html`<${Problem} error=${error} />
    <div class="form"><${Select} label="Show" options=${STATES} value=${view.state} set=${(/** @type {string} */ state) => setView({ state })} /></div>
    <${Table} label="Delivery" heads=${["device", "delivery", "last contact"]} rows=${found?.delivery?.devices.map(row)} />
    <p>${view.after && html`<button onClick=${() => setView({ state: view.state })}>First devices</button> `}
      ${next && html`<button onClick=${() => setView({ ...view, after: next })}>Next devices</button>`}</p>
    <${Command} path=${page} />`;
}

/** @param {{ path: string, version: string }} properties */
function Counts({ path, version }) {
  const [found] = usePoll(`${path}/sync`, POLL_MS);
  const [isOpen, setOpen] = useState(false);
  const delivery = found?.delivery;
  if (!delivery?.count) return null;
  const subject = delivery.version === version ? "Delivered" : "Another version was delivered";
  const files = delivery.files > 0 ? ` with ${count(delivery.files, "file")}` : "";
  const others = ["pending", "unknown"].filter(state => delivery[state] > 0).map(state => `, ${delivery[state].toLocaleString()} ${state}`);
  const summary = `${subject}${files} to ${delivery.delivered.toLocaleString()} of ${count(delivery.count, "device")}${others.join("")}`;
  if (!delivery.devices) return html`<p>${summary}</p>`;
  return html`<details onToggle=${(/** @type {{ currentTarget: HTMLDetailsElement }} */ event) => setOpen(event.currentTarget.open)}><summary>${summary}</summary>
    ${isOpen && html`<${Devices} path=${path} />`}</details>`;
}

/**
 * Shows nothing unless this node is a hub, and a leaf may read the document.
 * @param {{ path: string, version: string }} properties
 */
export function Delivery({ path, version }) {
  // Each request asks the peers, which costs bytes at a device. So only a hub is asked again.
  const [first] = useLoaded(() => call("GET", `${path}/sync`), [path]);
  return first?.delivery?.count > 0 && html`<${Counts} path=${path} version=${version} />`;
}
