// The nodes that belong to the formation: invitations and revocations.
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { usePoll } from "./hooks.js";
import { Action, Command, Form, Input, Problem, Secret, Table, count, list, useDraft } from "./parts.js";

const KINDS = { invited: "invited", secret: "has the secret", revoked: "revoked", unknown: "not known here" };
const collections = names => names.includes("*") ? "all" : names.join(", ") || "none";

function Invite({ again }) {
  const [draft, field, clear] = useDraft({ name: "", read: "*", write: "*", peers: "" });
  const [invited, setInvited] = useState();
  const body = { name: draft.name.trim(), read: list(draft.read), write: list(draft.write), peers: list(draft.peers) };
  const invite = async () => {
    if (!body.read.length && !body.write.length) throw new Error("Name a collection to read or to write, or * for all.");
    setInvited(await call("POST", "/members/invite", body));
    clear();
    again();
  };
  return html`<section><h2>Invite a device</h2><p>Let a device also read the collections with history in which others change its documents. Otherwise, its writes can lose against theirs.</p>
    <${Form} submit="Invite" run=${invite}><${Input} label="Name" required placeholder="vehicle-7" ...${field("name")} />
      <${Input} label="Reads (* is all)" placeholder="nothing" ...${field("read")} /><${Input} label="Writes (* is all)" placeholder="nothing" ...${field("write")} />
      <${Input} label="First peers" placeholder="optional: depot@host:11204" ...${field("peers")} /><//>
    ${invited && html`<div class="panel"><p role="status">Give this to ${invited.name} as <code>PEAT_FORMATION_SECRET</code>. It is shown only once, and any device that has it is this node.</p>
      <${Secret} label=${`Invitation of ${invited.name}`} text=${invited.invitation} /><p><button onClick=${() => setInvited()}>Hide</button></p></div>`}
    <${Command} method="POST" path="/members/invite" body=${{ ...body, name: body.name || "vehicle-7" }} /></section>`;
}

export function Members() {
  const [found, error, again] = usePoll("/members", 2000);
  const [result, setResult] = useState();
  const revoke = async member => {
    setResult({ name: member.name, ...await call("POST", "/members/revoke", { key: member.key }) });
    again();
  };
  const row = member => html`<tr key=${member.key}><td>${member.name}</td>
    <td>${found.can_sign && member.kind === "invited" && html`<${Action} ask=${`Lock ${member.name} out for good?`} run=${() => revoke(member)}>Revoke<//>`}</td>
    <td class=${member.kind === "revoked" ? "behind" : ""}>${KINDS[member.kind]}</td><td>${member.reachable ? "✓ connected" : "not connected"}</td>
    ${[member.read, member.write].map(names => html`<td class="wrap">${["invited", "secret"].includes(member.kind) && collections(names)}</td>`)}<td><code>${member.key.slice(0, 10)}</code></td></tr>`;
  return html`<h1>Members</h1><${Problem} error=${error} />
    ${result && html`<p class="notice" role="status">${result.name} is revoked on this node${result.reachable > 0 && `, which passes that on to ${count(result.reachable, "connected node")}`}.
      ${result.unreachable.length > 0 && ` These still accept it until they connect again: ${result.unreachable.join(", ")}.`}
      ${result.not_sent.length > 0 && ` Not sent to ${result.not_sent.join(", ")}: older versions do not pass it on. Upgrade those, or revoke it behind them, too.`}
      ${result.remaining.map(reason => html` <strong>Not locked out: ${reason}.</strong>`)}</p>`}
    <${Table} label="Members" heads=${["name", "", "membership", "state", "reads", "writes", "key"]} rows=${found?.members.map(row)} />
    <${Command} path="/members" />
    ${found && (found.can_sign ? html`<${Invite} again=${again} />` : html`<p>To invite or revoke a device, open the console of a node that has the secret.</p>`)}`;
}
