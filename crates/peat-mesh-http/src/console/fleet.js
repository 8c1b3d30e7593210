// The leaves of all hubs, in one table. The node searches, sorts and limits, because a fleet can have thousands of devices.
import { html, useEffect, useState } from "./preact.js";
import { call, query } from "./api.js";
import { Device, GroupName, absence, ago, deviceLink } from "./device.js";
import { usePoll } from "./hooks.js";
import { Action, Command, Finder, Problem, SortHead, count, size, span } from "./parts.js";
import { useSession } from "./session.js";

const PAGE_COUNT = 100;
/** Pause in typing after which the search starts, in milliseconds. */
const TYPING_MS = 200;
/** Smaller differences of clocks can come from the delay of a link. In seconds. */
const CLOCK_SECS_MIN = 2;

const WARNINGS = {
  duplicate: "runs twice",
  over_share: "beyond its share",
  needs_upgrade: "needs an upgrade",
  needs_invitation: "needs a group or a new invitation",
  refuses_writes: "refuses writes",
  stranded_writes: "cannot deliver writes",
  outdated: "lacks a change of its group",
  not_renewed: "lacks the new secret",
  hubs_unreached: "reaches no address of its group",
  group_lost: "has lost its group",
};
const warning = name => WARNINGS[name] ?? name;
const warnings = device => device.warnings.map(name => warning(name) + (name === "stranded_writes" && device.stranded ? ` in ${device.stranded.map(one => one.collection).join(" and ")}` : "")).join(", ");

function syncState({ connected, in_sync, last_in_sync_secs, paused }) {
  if (paused) return `paused: ${paused.join(", ")}`;
  if (connected && in_sync) return "✓ yes";
  return [connected && "catching up", last_in_sync_secs !== null && `last ${ago(last_in_sync_secs)}`].filter(Boolean).join(", ");
}

function clock({ clock_ahead_secs: ahead }) {
  if (ahead === null) return "";
  return Math.abs(ahead) < CLOCK_SECS_MIN ? "right" : `${span(Math.abs(ahead))} ${ahead > 0 ? "ahead" : "behind"}`;
}

function Ahead({ device: { name, key, ahead } }) {
  const { isAdmin } = useSession();
  const [isOrdered, setOrdered] = useState(false);
  useEffect(() => setOrdered(false), [ahead]);
  if (!ahead) return ahead === 0 ? "0" : "";
  const drop = async () => {
    await call("POST", "/fleet/drop-ahead", { key, ahead });
    setOrdered(true);
  };
  const ask = `Make ${name} drop the ${count(ahead, "document")} by which it is ahead? It may have the last copy. To keep that, run "peat-mesh-node backup --ahead" on the device first.`;
  return html`${ahead.toLocaleString()} ${isOrdered ? html`<span role="status">(drop ordered)</span>` : isAdmin && html`<${Action} ask=${ask} run=${drop}>Drop<//>`}`;
}

/** The title of each column, the field that sorts it, and the content of its cells. */
const COLUMNS = [
  ["device", "name", device => html`<a href=${deviceLink(device.key)} title=${`${device.name}, key ${device.key.slice(0, 10)}`}>${device.name}</a>`],
  ["group", "group", device => html`<${GroupName} name=${device.group} />`],
  ["state", "connected", device => device.state === "pending" ? html`<span class="behind">pending</span>` : (device.connected ? "✓ connected" : absence(device)) + (device.inactive_key ? ", inactive key" : "")],
  ["hub", "hub", device => device.hub],
  ["last contact", "last_contact_secs", device => ago(device.last_contact_secs)],
  ["in sync", "in_sync", syncState],
  ["waiting", "waiting", device => device.waiting.toLocaleString()],
  ["to device", "bytes_sent", device => size(device.bytes_sent)],
  ["from device", "bytes_received", device => size(device.bytes_received)],
  ["version", "version", device => device.version],
  ["clock", "clock_ahead_secs", clock],
  ["ahead", "ahead", device => html`<${Ahead} device=${device} />`],
  ["warnings", "warnings", device => device.warnings && html`<span class="behind">${warnings(device)}</span>`],
];

const summary = fleet => `${count(fleet.count, "device")}, ${fleet.connected.toLocaleString()} connected, ${fleet.in_sync.toLocaleString()} in sync`
  + (fleet.asleep ? `, ${fleet.asleep.toLocaleString()} asleep` : "")
  + (fleet.ahead > 0 ? `, ${count(fleet.ahead, "document")} ahead` : "")
  + Object.entries(fleet.warnings ?? {}).map(([name, number]) => `, ${warning(name)}: ${number.toLocaleString()}`).join("")
  + (fleet.lost_settings ? `, ${count(fleet.lost_settings.length, "lost setting")}` : "");

/** Points to the leaves, which the picture of the mesh leaves out. It does show `self`, the name of this node. */
export function FleetLink({ self }) {
  const [fleet] = usePoll("/fleet?limit=1", 5000);
  return fleet?.count > 0 && fleet.devices[0].name !== self && html`<p>The picture leaves out the <a href="#/fleet">fleet</a>: ${summary(fleet)}.</p>`;
}

export const Fleet = ({ path }) => path.length > 0 ? html`<${Device} key=${path.join("/")} id=${path.join("/")} />` : html`<${Devices} />`;

function Devices() {
  const [text, setText] = useState("");
  const [view, setView] = useState({ search: "", order: "name", limit: PAGE_COUNT });
  const change = changes => setView(view => ({ ...view, ...changes }));
  useEffect(() => {
    if (text.trim() === view.search) return;
    const timer = setTimeout(change, TYPING_MS, { search: text.trim(), limit: PAGE_COUNT });
    return () => clearTimeout(timer);
  }, [text]);
  const path = `/fleet${query(view)}`;
  const [fleet, error] = usePoll(path, 3000);
  const row = device => html`<tr key=${device.key} class=${device.connected || device.state === "asleep" ? "" : "faint"}>${COLUMNS.map(([, , content]) => html`<td>${content(device)}</td>`)}</tr>`;
  return html`<h1>Fleet</h1><${Problem} error=${error} />
    ${fleet?.lost_settings?.map(lost => html`<${Problem} error=${lost} />`)}
    ${fleet?.count === 0 && html`<p>This node knows no leaves. A leaf is a device that connects only to a hub: a node that has the secret. To invite one, <a href="#/groups">create a group</a> at a hub.</p>`}
    ${fleet?.count > 0 && html`<p>${summary(fleet)}.</p>
      <${Finder} label="Find a device" placeholder="Name, group, hub, version or key" text=${text} set=${setText} shown=${fleet.devices.length} matches=${fleet.matches} />`}
    ${fleet?.devices.length > 0 && html`<div class="scroll" tabindex="0" role="region" aria-label="Devices"><table>
      <thead><tr>${COLUMNS.map(([title, field]) => html`<${SortHead} title=${title} field=${field} order=${view.order} sort=${order => change({ order, limit: PAGE_COUNT })} />`)}</tr></thead>
      <tbody>${fleet.devices.map(row)}</tbody></table></div>
      ${fleet.matches > fleet.devices.length && html`<p><button onClick=${() => change({ limit: view.limit + PAGE_COUNT })}>Show more</button></p>`}
      <p class="faint">The row of a connected device can be a minute old. Bytes are those of its current or last connection.</p>`}
    <${Command} path=${path} />`;
}
