// The lines for disk images, and the devices that wait for approval.
// @ts-check
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { usePoll } from "./hooks.js";
import { PagedDevices } from "./paged.js";
import { Action, Command, Copyable, Form, Input, Problem, Select, Table, count, span, useDraft } from "./parts.js";
import { Revoke, RevokedNotice, some } from "./revoke.js";
import { groupPath } from "./rights.js";
import { DeviceName, ago } from "./states.js";

/**
 * @typedef {import("./placing.js").Placement} Placement
 * @typedef {import("./revoke.js").Revoked} Revoked
 * @typedef {{ key: string, max: number | null, count: number, revoked: boolean }} Line
 * @typedef {{ name: string, key: string, host: string | null, address: string | null, pending_secs: number, last_asked_secs: number, group: string,
 *   enrollment: string, reason: string, objection: string | null }} Pending
 */

const POLL_MS = 3000;
const JOINING = [["approve", "after approval, under their host names"], ["max", "automatically, under names derived from their keys"]];
/** @type {Record<string, string>} */
const REASONS = { approval: "its enrollment line needs approval", used_up: "its enrollment line is used up", revoked: "its enrollment line is revoked", retired: "it relies on a retired secret" };

/** @param {Pending} device Whether it has no line, so that only a retired secret stands behind its name and its group. */
const isForgotten = device => /^0+$/.test(device.enrollment);

/** @param {Line} line */
const state = ({ max, count, revoked }) => revoked ? "revoked" : max === null ? "needs approval" : count < max ? `admits up to ${max.toLocaleString()}` : "used up";

/** @param {{ group: string, lines: Line[], again: () => void }} properties */
export function Enrollment({ group, lines, again }) {
  const [draft, field] = useDraft({ joining: "approve", max: "" });
  const [created, setCreated] = useState(/** @type {{ line: string } | undefined} */ (undefined));
  const [revoked, setRevoked] = useState(/** @type {Revoked | undefined} */ (undefined));
  const path = `${groupPath(group)}/enrollments`;
  const body = draft.joining === "max" ? { max: Number(draft.max || 500) } : { approve: true };
  const create = async () => {
    setCreated(await call("POST", path, body));
    again();
  };
  const revoke = async (/** @type {string} */ key) => {
    setRevoked({ name: `enrollment-${key.slice(0, 10)}`, kept: [], ...await call("POST", "/members/revoke", { key }) });
    again();
  };
  const ask = "Permanently revoke this enrollment line? Devices that have already enrolled with it remain members, but new ones will have to wait for approval.";
  const row = (/** @type {Line} */ line) => html`<tr key=${line.key}><td><code>${line.key.slice(0, 10)}</code></td><td>${line.count.toLocaleString()}</td>
    <td>${state(line)}</td><td>${!line.revoked && html`<${Action} class="danger" ask=${ask} run=${() => revoke(line.key)}>Revoke the line<//>`}</td></tr>`;
  return html`<section><h2>One line for a disk image</h2><p>Many devices can share one enrollment line. Each of them creates its own key and joins this group.</p>
    <${Table} label="Enrollment lines" heads=${["key", "devices", "state", ""]} rows=${lines.map(row)} /><${RevokedNotice} result=${revoked} />
    <${Form} submit="Create line" run=${create}><${Select} label="Devices join" options=${JOINING} ...${field("joining")} />
      ${draft.joining === "max" && html`<${Input} label="Device limit" required type="number" min="1" placeholder="500" ...${field("max")} />`}<//>
    ${created && html`<div class="panel"><p role="status">Set <code>PEAT_FORMATION_SECRET</code> to this line in the image, and leave the data folder empty.
        The line is shown only once. Protect the image as you would an invitation.</p>
      <${Copyable} label="Enrollment line" text=${created.line} /><p><button onClick=${() => setCreated(undefined)}>Hide</button></p></div>`}
    <${Command} method="POST" path=${path} body=${body} /></section>`;
}

/**
 * Approves devices by their keys, so that none gets in that has asked since the admin has looked.
 * @param {string} group @param {string[]} keys
 * @returns {Promise<Placement>}
 */
export const approveKeys = (group, keys) => call("POST", `${groupPath(group)}/approvals`, { keys });

/** @param {Pending[]} devices */
export const approvalQuestion = devices => `Let ${count(devices.length, "device")} into ${some([...new Set(devices.map(({ group }) => group))])}: ${
  some(devices.map(({ name }) => name))}? Anyone who has the line can claim any name.`;

/** @param {string} group @param {{ key: string }[]} devices */
async function approve(group, devices) {
  const { skipped } = await approveKeys(group, devices.map(({ key }) => key));
  if (skipped.length > 0) throw new Error(`Not approved: ${some(skipped.map(({ name, note }) => `${name} (${note})`))}.`);
}

/** @param {{ device: Pending, again: () => void }} properties */
function Approve({ device, again }) {
  const { name, key, group, objection } = device;
  if (isForgotten(device)) return html`<code>approve --key</code>`;
  const doubt = objection ? ` This device may belong to a thief: ${objection}. First compare the key with what "peat-mesh-node identity" prints on your device.` : "";
  return html`<${Action} ask=${`Let ${name}, with key ${key.slice(0, 10)}, into ${group}?${doubt}`} run=${() => approve(group, [device]).finally(again)}>Approve<//>`;
}

/**
 * Says why a device waits, on its own page.
 * @param {{ endpoint: string, approved: () => void }} properties
 */
export function PendingNotice({ endpoint, approved }) {
  /** @type {Pending | undefined} */
  const device = usePoll("/members/pending", POLL_MS)[0]?.devices.find((/** @type {Pending} */ one) => one.key === endpoint);
  return device && html`<div class="notice">This device receives no data until you approve it, because ${REASONS[device.reason] ?? device.reason}. It chose its own name, and last asked to join ${ago(device.last_asked_secs)}.
    ${device.objection && html` <strong>Be careful: ${device.objection}.</strong>`} <${Approve} device=${device} again=${approved} /></div>`;
}

/** @param {{ group?: string }} properties Without a group, this lists the devices of all groups. */
export function PendingDevices({ group }) {
  const [found, error, again] = usePoll("/members/pending", POLL_MS);
  const [revoked, setRevoked] = useState(/** @type {Revoked | undefined} */ (undefined));
  /** @type {Pending[]} */
  const all = found?.devices ?? [];
  const devices = all.filter(device => !group || device.group === group);
  const plain = devices.filter(device => !device.objection);
  const rejected = (/** @type {Revoked} */ result) => {
    setRevoked(result);
    again();
  };
  const row = (/** @type {Pending} */ device) => html`<tr key=${device.key}><td><${DeviceName} device=${device} /></td>
    <td><${Approve} device=${device} again=${again} /> <${Revoke} name=${device.name} endpoint=${device.key} others=${[]} isPending done=${rejected} /></td>
    <td class=${isForgotten(device) ? "wrap" : ""}><code>${isForgotten(device) ? device.key : device.key.slice(0, 10)}</code></td><td>${device.group}</td>
    <td>for ${span(Math.max(1, device.pending_secs))}<small>last asked ${ago(device.last_asked_secs)}</small></td><td>${REASONS[device.reason] ?? device.reason}</td><td class="behind">${device.objection}</td></tr>`;
  return html`<${Problem} error=${error} /><${RevokedNotice} result=${revoked} />
    ${devices.length > 0 && html`<section><h2>Pending devices</h2><p>These devices have asked this hub to enroll them. They receive no data until you approve them.</p>
      <${PagedDevices} label="Pending devices" search="Find a pending device" heads=${["name", "", "key", "group", "pending", "reason", "objection"]} devices=${devices} row=${row} />
      ${group && plain.length > 1 && html`<p><${Action} ask=${approvalQuestion(plain)} run=${() => approve(group, plain).finally(again)}>Approve ${count(plain.length, "device")} without an objection<//></p>`}</section>`}`;
}
