// The groups of a fleet: their list, and the page of one.
// @ts-check
import { html } from "./preact.js";
import { Enrollment, PendingDevices } from "./enrollment.js";
import { usePoll } from "./hooks.js";
import { PagedDevices } from "./paged.js";
import { Command, Problem, Table, count, moment } from "./parts.js";
import { AddDevices, InviteInto } from "./placing.js";
import { GroupRights, NewGroup, groupLink, groupPath, joined } from "./rights.js";
import { deviceLink } from "./states.js";

/**
 * @typedef {import("./rights.js").Rights & { name: string, count: number, outdated: number }} Listed
 * @typedef {{ name: string, key: string, outdated: boolean, enrolled_at: string | null }} Placed
 */

/** The node sends all devices of a group each time. */
const POLL_MS = 5000;

/** @param {Listed} group */
const groupRow = group => html`<tr key=${group.name}><td><a href=${groupLink(group.name)}>${group.name}</a></td>
  <td>${group.count.toLocaleString()}</td><td>${group.outdated.toLocaleString()}</td>
  ${[group.own, group.read, group.write, group.peers].map(names => html`<td class="wrap">${joined(names)}</td>`)}</tr>`;

/** @param {Placed} device */
const deviceRow = ({ name, key, outdated, enrolled_at }) => html`<tr key=${key}><td><a href=${deviceLink(key)}>${name}</a></td>
  <td class=${outdated ? "behind" : ""}>${outdated ? "outdated" : "✓ up to date"}</td><td><code>${key.slice(0, 10)}</code></td>
  <td>${enrolled_at ? `enrolled ${moment(enrolled_at)}` : "invitation"}</td></tr>`;

/** @param {{ name: string, groups: Listed[] }} properties */
function Group({ name, groups }) {
  const [group, error, again] = usePoll(groupPath(name), POLL_MS);
  const head = html`<p><a href="#/groups">All groups</a></p><h1>${name}</h1><${Problem} error=${error} />`;
  if (!group) return head;
  return html`${head}<p>${count(group.count, "device")}${group.outdated > 0 && `, ${group.outdated.toLocaleString()} outdated. An outdated device has not yet connected with the group's current permissions and hubs`}.</p>
    ${Object.entries(group.unreached ?? {}).map(([peer, devices]) => html`<p class="notice">${count(devices, "device")} could not connect to ${peer}.</p>`)}
    <${PagedDevices} label="Devices" search="Find a device" heads=${["name", "state", "key", "came by"]} devices=${group.devices} row=${deviceRow} />
    <${PendingDevices} group=${name} /><${GroupRights} group=${group} again=${again} />
    <${AddDevices} group=${name} groups=${groups.map(other => other.name)} again=${again} /><${InviteInto} group=${name} again=${again} />
    <${Enrollment} group=${name} lines=${group.enrollments} again=${again} />`;
}

/** @param {{ name?: string }} properties */
function View({ name }) {
  const [found, error] = usePoll("/groups", POLL_MS);
  if (name) return html`<${Group} name=${name} groups=${found?.groups ?? []} />`;
  return html`<h1>Groups</h1><${Problem} error=${error} />
    <p>A group defines the permissions and hubs of many leaves. When you change it, each leaf receives the change the next time it connects, so nobody has to visit the device.</p>
    <${Table} label="Groups" heads=${["name", "devices", "outdated", "own collections", "also reads", "also writes", "hubs"]} rows=${found?.groups.map(groupRow)} />
    <${Command} path="/groups" /><${PendingDevices} /><${NewGroup} />`;
}

/**
 * The key keeps the drafts of one group away from the next one.
 * @param {{ path: string[] }} properties
 */
export const Groups = ({ path: [name] }) => html`<${View} key=${name} name=${name} />`;
