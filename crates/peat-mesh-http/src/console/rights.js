// The forms that create a group, and change its rights and hubs.
// @ts-check
import { html, useState } from "./preact.js";
import { Command, Input, Table, count, list, useDraft } from "./parts.js";
import { PreviewForm } from "./preview.js";

/**
 * @typedef {Record<keyof typeof TITLES, string[]> & { sync_interval?: string, data_budget?: string, silence_limit?: string }} Rights
 * @typedef {{ changed: boolean, before: Rights | null, after: Rights, count: number, wider: string[], warnings?: string[] }} Change
 * @typedef {Record<string, string>} Draft The text of each field that the admin has edited.
 * @typedef {(name: string) => object} Field
 */

const TITLES = {
  own: "Own collections",
  read: "Reads (* is all)",
  write: "Writes (* is all)",
  peers: "Hubs",
  former_own: "Former own collections",
  former_write: "Former writes",
  refused: "Rejected",
};
/**
 * The optional settings, each with its title, its placeholder and the word that removes it.
 * @type {["sync_interval" | "data_budget" | "silence_limit", string, string, string][]}
 */
const OPTIONS = [
  ["sync_interval", "Sync interval", "off: always connected", "off"],
  ["data_budget", "Monthly data budget", "off, or e.g. 100MB per device", "off"],
  ["silence_limit", "Silence limit", "default: warn after 4d", "default"],
];
const LISTS = /** @type {(keyof typeof TITLES)[]} */ (Object.keys(TITLES));
/** @type {[keyof typeof TITLES, string][]} */
const PLACEHOLDERS = [["own", "orders, positions"], ["read", "nothing else"], ["write", "nothing else"], ["peers", "hub-0@hub-0.example.org:11204"]];

/** @param {string} name */
export const groupPath = name => `/groups/${encodeURIComponent(name)}`;

/** @param {string} name */
export const groupLink = name => `#${groupPath(name)}`;

/** @param {string[]} names */
export const joined = names => names.join(", ") || "none";

/**
 * Leaves out the fields that were not edited, so that the request undoes no edit of another admin.
 * @param {Draft} draft
 */
const bodyOf = draft => Object.fromEntries(Object.entries(draft).map(([name, text]) => {
  const unset = OPTIONS.find(([option]) => option === name)?.[3];
  return [name, unset ? text.trim() || unset : list(text)];
}));

/** @param {{ field: Field, draft: Draft, group?: Rights }} properties */
const Lists = ({ field, draft, group }) => html`${PLACEHOLDERS.map(([name, placeholder]) => html`<${Input} label=${TITLES[name]} placeholder=${placeholder}
  ...${field(name)} value=${draft[name] ?? group?.[name].join(", ") ?? ""} />`)}
  ${OPTIONS.map(([name, title, placeholder]) => html`<${Input} label=${title} placeholder=${placeholder} ...${field(name)} value=${draft[name] ?? group?.[name] ?? ""} />`)}`;

/** @param {Change} change */
function difference({ before, after }) {
  const changed = LISTS.filter(name => joined(before?.[name] ?? []) !== joined(after[name]));
  const row = (/** @type {keyof typeof TITLES} */ name) => html`<tr><td>${TITLES[name]}</td>${[before, after].map(rights => rights && html`<td class="wrap">${joined(rights[name])}</td>`)}</tr>`;
  const options = OPTIONS.filter(([name]) => before?.[name] !== after[name])
    .map(([name, title, , unset]) => html`<tr><td>${title}</td>${[before, after].map(rights => rights && html`<td>${rights[name] ?? unset}</td>`)}</tr>`);
  const rows = [...changed.map(row), ...options];
  return html`<${Table} label="Difference" heads=${before ? ["setting", "before", "after"] : ["setting", "value"]} rows=${rows} />`;
}

/** @param {Change} change */
function describeCreation(change) {
  if (change.before) return { content: "A group with this name exists. To change it, click its name above." };
  const content = html`${difference(change)}<p>A group cannot be renamed.
    ${change.after.peers.length === 0 && " Without hubs, each new device needs another way to find one, such as PEAT_STATIC_PEERS."}</p>`;
  return { content, button: "Create group" };
}

/** @param {Change} change */
function describeChange(change) {
  if (!change.changed) return { content: "The group already has these settings." };
  const isWider = change.wider.length > 0;
  const devices = count(change.count, "device");
  const content = html`${difference(change)}${isWider
    ? html`<p class="notice">This gives ${devices}, and any that join the group later, wider permissions: ${change.wider.join(", ")}.</p>`
    : html`<p>The group has ${devices}.</p>`}${change.warnings?.map(warning => html`<p class="notice">Warning: ${warning}.</p>`)}`;
  return { content, button: isWider ? "Grant wider permissions" : "Change group", confirm: isWider };
}

export function NewGroup() {
  const [name, setName] = useState("");
  const [draft, field] = useDraft({});
  const order = { method: "PUT", path: groupPath(name.trim() || "trucks"), body: bodyOf(draft) };
  return html`<section><h2>Create a group</h2>
    <p>In its own collections, a device can only read and write documents whose ids have its name as their prefix, such as <code>truck-7</code> and <code>truck-7:4711</code>.</p>
    <${PreviewForm} submit="Preview" order=${order} describe=${describeCreation} done=${() => location.assign(groupLink(name.trim()))}>
      <${Input} label="Name" required pattern="\\s*[a-zA-Z0-9_\\-][a-zA-Z0-9_.\\-]*\\s*" title="Letters, digits, - _ and ." placeholder="trucks" value=${name} set=${setName} />
      <${Lists} field=${field} draft=${draft} /><//>
    <${Command} ...${order} /></section>`;
}

/** @param {{ group: Rights & { name: string }, again: () => void }} properties */
export function GroupRights({ group, again }) {
  const [draft, field, clear] = useDraft({});
  const [isChanged, setChanged] = useState(false);
  const { refuse = "", ...lists } = draft;
  const order = { method: "PUT", path: groupPath(group.name), body: bodyOf(refuse.trim() ? draft : lists) };
  const former = [...new Set([...group.former_own, ...group.former_write])];
  const done = () => {
    clear();
    setChanged(true);
    again();
  };
  return html`<section><h2>Permissions and hubs</h2>
    ${former.length > 0 && html`<p>Former write permissions: ${joined(former)}. Devices no longer accept new writes to these collections, but still upload earlier ones.
      A device that has been tampered with can keep using such a permission until you reject it. Any writes that a device has not uploaded by then remain on that device.</p>`}
    ${group.refused.length > 0 && html`<p>Rejected former permissions: ${joined(group.refused)}.</p>`}
    <${PreviewForm} submit="Preview the change" order=${order} describe=${describeChange} done=${done}><${Lists} field=${field} draft=${draft} group=${group} />
      ${(former.length > 0 || refuse) && html`<${Input} label="Reject former permissions" placeholder="optional" ...${field("refuse")} value=${refuse} />`}<//>
    ${isChanged && Object.keys(draft).length === 0 && html`<p role="status">The group has been changed. Each device receives the change the next time it connects.</p>`}
    <${Command} ...${order} /></section>`;
}
