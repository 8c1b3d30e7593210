// The nodes that belong to the formation: invitations and revocations.
import { html, useEffect, useState } from "./preact.js";
import { call } from "./api.js";
import { usePoll } from "./hooks.js";
import { Command, Finder, Form, Input, Problem, Select, Table, list, useDraft } from "./parts.js";
import { Invitation } from "./placing.js";
import { Revoke, RevokedNotice } from "./revoke.js";

const KINDS = { invited: "invited", secret: "has the secret", revoked: "revoked", unknown: "not known here" };
const collections = names => names.includes("*") ? "all" : names.join(", ") || "none";
/** Few enough rows that the invitation form below them stays within reach. */
const PAGE_COUNT = 25;
/** A longer list is loaded less often. */
const LONG_COUNT = 500;
/** Shorter texts would find keys by chance. */
const KEY_DIGITS_MIN = 6;
const NAMES_COUNT_MAX = 10;
const membership = member => KINDS[member.kind] + (member.leaf ? ", leaf" : "") + (member.group && member.kind === "invited" ? ` in ${member.group}` : "");
const LAYOUTS = [["", "automatic: a leaf if it has a prefix"], ["leaf", "leaf: only to a hub"], ["mesh", "mesh: also to other devices"]];

function Invite({ again }) {
  const [draft, field, clear] = useDraft({ name: "", own: "", layout: "", peers: "" });
  const [invited, setInvited] = useState();
  const own = list(draft.own);
  // With own collections, a default of * would give the device the documents of all others.
  const [read, write] = [draft.read, draft.write].map(text => text ?? (own.length ? "" : "*"));
  const body = {
    name: draft.name.trim(), ...(own.length && { own }), read: list(read), write: list(write), ...(draft.layout && { leaf: draft.layout === "leaf" }), peers: list(draft.peers),
  };
  const invite = async () => {
    if (!own.length && !body.read.length && !body.write.length) throw new Error("Enter a collection to read or write, or * for all collections.");
    setInvited(await call("POST", "/members/invite", body));
    clear();
    again();
  };
  return html`<section><h2>Invite a device</h2><p>The permissions that you grant here are fixed. If you want to change them remotely later, invite a leaf into one of your <a href="#/groups">groups</a> instead.</p>
    <p>If others edit a device's documents in a collection with history, let the device read that collection too. Otherwise, its writes can lose against their edits.</p>
    <p>In its own collections, a device can only read and write documents whose ids have its name as their prefix, such as <code>vehicle-7</code> and <code>vehicle-7:4711</code>. A leaf learns nothing about other devices.</p>
    <${Form} submit="Invite" run=${invite}><${Input} label="Name" required placeholder="vehicle-7" ...${field("name")} />
      <${Input} label="Own collections" placeholder="optional: orders, positions" ...${field("own")} />
      <${Input} label="Reads (* is all)" placeholder="nothing" ...${field("read")} value=${read} /><${Input} label="Writes (* is all)" placeholder="nothing" ...${field("write")} value=${write} />
      <${Select} label="Connects as" options=${LAYOUTS} ...${field("layout")} />
      <${Input} label="First peers" placeholder="optional: depot@host:11204" ...${field("peers")} /><//>
    <${Invitation} invited=${invited} hide=${() => setInvited()} />
    <${Command} method="POST" path="/members/invite" body=${{ ...body, name: body.name || "vehicle-7" }} /></section>`;
}

export function Members() {
  // The node always sends the whole list, which has a megabyte for 5,000 members.
  const [everyMs, setEveryMs] = useState(2000);
  const [found, error, again] = usePoll("/members", everyMs);
  const isLong = found?.members.length > LONG_COUNT;
  useEffect(() => setEveryMs(isLong ? 20_000 : 2000), [isLong]);
  const [text, setText] = useState("");
  const [limit, setLimit] = useState(PAGE_COUNT);
  const wanted = text.trim().toLowerCase();
  const matches = found?.members.filter(member => (wanted.length >= KEY_DIGITS_MIN && member.key.startsWith(wanted))
    || `${member.name} ${membership(member)}`.toLowerCase().includes(wanted)) ?? [];
  const shown = matches.slice(0, limit);
  const [result, setResult] = useState();
  const revoked = outcome => { setResult(outcome); again(); };
  const otherKeys = member => found.members.filter(other => other.name === member.name && other.kind === "invited" && other !== member).map(other => other.key);
  const row = member => html`<tr key=${member.key}><td>${member.name}</td>
    <td>${found.can_sign && member.kind === "invited" && html`<${Revoke} name=${member.name} endpoint=${member.key} others=${otherKeys(member)} done=${revoked} />`}</td>
    <td class=${member.kind === "revoked" ? "behind" : ""}>${membership(member)}</td><td>${member.reachable ? "✓ connected" : "not connected"}</td>
    ${[member.read, member.write].map(names => html`<td class="wrap">${["invited", "secret"].includes(member.kind) && collections(names)}</td>`)}<td><code>${member.key.slice(0, 10)}</code></td></tr>`;
  return html`<h1>Members</h1><${Problem} error=${error} />
    <${RevokedNotice} result=${result} />
    ${found?.members.length > NAMES_COUNT_MAX && html`<${Finder} label="Find a member" placeholder="Name, membership or key" text=${text} set=${text => { setText(text); setLimit(PAGE_COUNT); }}
      shown=${shown.length} matches=${matches.length} />`}
    <${Table} label="Members" heads=${["name", "", "membership", "state", "reads", "writes", "key"]} rows=${shown.map(row)} />
    ${shown.length < matches.length && html`<p><button onClick=${() => setLimit(limit + PAGE_COUNT)}>Show more</button></p>`}
    <${Command} path="/members" />
    ${found && (found.can_sign ? html`<${Invite} again=${again} />` : html`<p>To invite or revoke a device, open the console of a node that has the secret.</p>`)}`;
}
