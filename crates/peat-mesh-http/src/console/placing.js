// Puts leaves into a group: new ones, those without a group, and those of another group.
// @ts-check
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { PagedDevices } from "./paged.js";
import { Command, Form, Input, Secret, Select, count, list, useDraft } from "./parts.js";
import { PreviewForm } from "./preview.js";
import { groupPath } from "./rights.js";

/**
 * @typedef {{ name: string, key: string, note: string | null }} Noted
 * @typedef {{ added: Noted[], unchanged: Noted[], skipped: Noted[], removes_data?: boolean }} Placement
 * @typedef {{ name: string, invitation: string }} Invited
 */

/** @param {{ invited?: Invited, hide: () => void }} properties */
export const Invitation = ({ invited, hide }) => invited && html`<div class="panel">
  <p role="status">Give this to ${invited.name} as <code>PEAT_FORMATION_SECRET</code>. It is shown only once, and any device that has it can act as this node.</p>
  <${Secret} label=${`Invitation of ${invited.name}`} text=${invited.invitation} /><p><button onClick=${hide}>Hide</button></p></div>`;

/** @param {{ group: string, again: () => void }} properties */
export function InviteInto({ group, again }) {
  const [name, setName] = useState("");
  const [invited, setInvited] = useState(/** @type {Invited | undefined} */ (undefined));
  const invite = async () => {
    setInvited(await call("POST", "/members/invite", { name: name.trim(), group }));
    setName("");
    again();
  };
  return html`<section><h2>Invite a new device</h2>
    <${Form} submit="Invite" run=${invite}><${Input} label="Name" required placeholder="truck-7" value=${name} set=${setName} /><//>
    <${Invitation} invited=${invited} hide=${() => setInvited(undefined)} />
    <${Command} method="POST" path="/members/invite" body=${{ name: name.trim() || "truck-7", group }} /></section>`;
}

/** @param {Noted} device */
const notedRow = ({ name, key, note }) => html`<tr key=${key}><td>${name}</td><td><code>${key.slice(0, 10)}</code></td>
  <td class=${note ? "wrap behind" : ""}>${note ? `skipped: ${note}` : "joins"}</td></tr>`;

/** @param {Placement} placement */
const others = ({ unchanged, skipped }) => (unchanged.length > 0 ? ` Already in this group: ${unchanged.length.toLocaleString()}.` : "")
  + (skipped.length > 0 ? ` Skipped: ${skipped.length.toLocaleString()}.` : "");

/** @param {Placement} placement */
function describe(placement) {
  const { added, skipped } = placement;
  const devices = count(added.length, "device");
  const effect = added.length > 0 ? `This gives ${devices} this group's permissions, even where that grants more access than before.` : "No device would join.";
  const content = html`<p>${effect}${others(placement)}</p>
    ${placement.removes_data && html`<p class="notice">The group's devices will remove the documents and files that they may no longer read.</p>`}
    <${PagedDevices} label="Matching devices" search="Find a matching device" heads=${["name", "key", "result"]} devices=${[...skipped, ...added]} row=${notedRow} />`;
  return { content, button: added.length > 0 ? `Add ${devices}` : undefined };
}

/** @param {{ group: string, groups: string[], again: () => void }} properties `groups` has the names of all groups. */
export function AddDevices({ group, groups, again }) {
  const [draft, field, clear] = useDraft({ names: "", keys: "", from: "" });
  const [result, setResult] = useState(/** @type {Placement | undefined} */ (undefined));
  const order = { method: "POST", path: `${groupPath(group)}/devices`, body: { names: list(draft.names), keys: list(draft.keys), from: draft.from || undefined } };
  const sources = [["", "devices without a group"], ...groups.filter(other => other !== group).map(other => [other, `the group ${other}`])];
  const done = (/** @type {Placement} */ placement) => {
    setResult(placement);
    clear();
    again();
  };
  return html`<section><h2>Add or move devices</h2><p>Each device keeps its key, and nobody has to visit it.</p>
    <${PreviewForm} submit="Preview the devices" order=${order} describe=${describe} done=${done}>
      <${Input} label="Names (* is any text)" required=${!draft.keys.trim()} placeholder="truck-*" ...${field("names")} />
      <${Input} label="Keys" placeholder="optional: at least 10 digits of each" ...${field("keys")} /><${Select} label="From" options=${sources} ...${field("from")} /><//>
    ${result && !draft.names && !draft.keys && html`<p role="status">Added ${count(result.added.length, "device")}.${others(result)}</p>`}
    <${Command} ...${order} body=${draft.names || draft.keys ? order.body : { ...order.body, names: ["truck-*"] }} /></section>`;
}
