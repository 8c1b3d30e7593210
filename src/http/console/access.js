// Tokens, rules, and a tester that says what a client could do.
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { Action, Command, Problem, moment, usePoll } from "./parts.js";

const input = (state, setState, name, label, placeholder) => html`<label><span>${label}</span><input value=${state[name]} placeholder=${placeholder} spellcheck="false" autocomplete="off" onInput=${event => setState({ ...state, [name]: event.target.value })} /></label>`;

function Tokens() {
  const [found, error, again] = usePoll("/tokens", 5000);
  const [draft, setDraft] = useState({ name: "", rights: "", days: "" });
  const [created, setCreated] = useState();
  const body = { name: draft.name, rights: draft.rights, ...(draft.days && { expires_secs: Math.round(draft.days * 86400) }) };
  const create = async () => {
    setCreated(await call("POST", "/tokens", body));
    setDraft({ name: "", rights: "", days: "" });
    again();
  };
  const state = token => token.revoked ? "revoked" : token.expires ? (token.expires * 1000 < Date.now() ? "expired" : `until ${moment(token.expires * 1000)}`) : "does not expire";
  return html`<section><h2>Tokens</h2><${Problem} error=${error} />
    ${found?.tokens.length > 0 && html`<div class="scroll" tabindex="0" role="region" aria-label="Tokens"><table><thead><tr><th>name</th><th>rights</th><th>roles</th><th>state</th><th><span class="hidden">actions</span></th></tr></thead><tbody>
      ${found.tokens.map(token => html`<tr><td>${token.name}</td><td><code>${token.rights}</code></td><td>${token.roles.join(", ")}</td><td>${state(token)}</td>
        <td>${!token.revoked && html`<${Action} ask=${`Revoke all tokens named ${token.name} for good? The name cannot be used again.`} run=${async () => { await call("DELETE", `/tokens/${encodeURIComponent(token.name)}`); again(); }}>Revoke<//>`}</td></tr>`)}</tbody></table></div>`}
    ${created && html`<p class="notice" role="status">The token of ${created.name}. It is shown only once:<br /><code class="secret">${created.token}</code></p>`}
    <div class="form">${input(draft, setDraft, "name", "Name", "dashboard")}${input(draft, setDraft, "rights", "Rights", "read=tracks,orders write=notes")}${input(draft, setDraft, "days", "Days", "does not expire")}
      <div class="bar"><${Action} class="primary" run=${create}>Create token<//></div></div>
    <${Command} method="POST" path="/tokens" body=${{ ...body, name: draft.name || "dashboard", rights: draft.rights || "read=tracks" }} /></section>`;
}

function Rules() {
  const [found, error, again] = usePoll("/rules", 5000);
  const [draft, setDraft] = useState({ collection: "", read: "", write: "" });
  const body = Object.fromEntries(["read", "write"].filter(name => draft[name]).map(name => [name, draft[name]]));
  const save = async () => {
    await call("PUT", `/rules/${encodeURIComponent(draft.collection)}`, body);
    again();
  };
  return html`<section><h2>Rules</h2><${Problem} error=${error} />
    ${found?.rules.map(({ collection, rule }) => html`<div class="rule" key=${collection}><h3>${collection}</h3><dl>${Object.entries(rule ?? {}).filter(([, text]) => text).map(([kind, text]) => html`<dt>${kind}</dt><dd><code>${text}</code></dd>`)}</dl>
      <button onClick=${() => setDraft({ collection, read: rule?.read ?? "", write: rule?.write ?? "" })}>Edit</button>
      <${Action} ask=${`Delete the rule of ${collection}? Then rights alone decide.`} run=${async () => { await call("DELETE", `/rules/${encodeURIComponent(collection)}`); again(); }}>Delete<//></div>`)}
    ${found?.rules.length === 0 && html`<p class="faint">No collection has a rule. The rights of a token decide alone.</p>`}
    <div class="form">${input(draft, setDraft, "collection", "Collection", "orders")}${input(draft, setDraft, "read", "Read if", "doc.driver == auth.name")}${input(draft, setDraft, "write", "Write if", "new.driver == auth.name")}
      <div class="bar"><${Action} class="primary" run=${save}>Save rule<//></div></div>
    <${Command} method="PUT" path=${`/rules/${draft.collection || "orders"}`} body=${Object.keys(body).length ? body : { read: "doc.driver == auth.name" }} /></section>`;
}

function Tester() {
  const [draft, setDraft] = useState({ document: "", name: "", rights: "read=*", roles: "" });
  const [verdicts, setVerdicts] = useState();
  const [collection, ...id] = draft.document.split("/");
  const body = { collection, id: id.join("/"), principal: { name: draft.name, rights: draft.rights, roles: draft.roles.split(",").map(role => role.trim()).filter(Boolean) } };
  const say = (verb, verdict) => html`<li>${draft.name || "This client"} ${verdict.allowed ? "can" : "cannot"} ${verb} it. The ${verdict.decided_by === "admin" ? "admin right" : verdict.decided_by} decided.</li>`;
  return html`<section><h2>What could a client do?</h2>
    <div class="form">${input(draft, setDraft, "document", "Document", "orders/17")}${input(draft, setDraft, "name", "Name", "anna")}${input(draft, setDraft, "rights", "Rights", "read=*")}${input(draft, setDraft, "roles", "Roles", "dispatch")}
      <div class="bar"><${Action} class="primary" run=${async () => setVerdicts(await call("POST", "/rules/test", body))}>Test<//></div></div>
    ${verdicts && html`<ul role="status">${say("read", verdicts.read)}${say("delete", verdicts.write)}</ul>`}
    <${Command} method="POST" path="/rules/test" body=${body} /></section>`;
}

export function Access() {
  const [who] = usePoll("/login", 5000);
  return html`<h1>Access</h1>
    ${who?.open && html`<p class="notice">Every client of this node is admin, so tokens and rules have no effect here. To try them, start it with <code>PEAT_HTTP_ACCESS=token</code>.</p>`}
    <${Tokens} /><${Rules} /><${Tester} />`;
}
