// Tokens, rules, and a tester that says what a client could do.
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { usePoll } from "./hooks.js";
import { Action, Command, Copyable, Form, Input, Problem, Select, Table, list, moment, useDraft } from "./parts.js";
import { useSession } from "./session.js";
import { LoginLink } from "./login.js";

/** For how long the link of a person renews if the admin sets no time, in days. */
const LINK_DAYS = 365;

function Tokens() {
  const [found, error, again] = usePoll("/tokens", 5000);
  const [draft, field, clear] = useDraft({ name: "", read: "", write: "", isAdmin: false, roles: "", holder: "person", days: "", renewDays: "" });
  const [created, setCreated] = useState();
  const [revoked, setRevoked] = useState();
  const rights = draft.isAdmin ? "admin" : ["read", "write"].filter(kind => list(draft[kind]).length).map(kind => `${kind}=${list(draft[kind])}`).join(" ");
  const renewDays = draft.renewDays || (draft.holder === "person" && !draft.days ? LINK_DAYS : "");
  const secs = days => days ? Math.round(days * 86400) : undefined;
  const body = { name: draft.name.trim(), rights, roles: list(draft.roles), expires_secs: secs(draft.days), renew_for_secs: secs(renewDays) };
  const revoke = async (token, query = "") => {
    setRevoked(await call("DELETE", `/tokens/${encodeURIComponent(token.name)}${query}`));
    again();
  };
  const create = async () => {
    if (!rights) throw new Error("Enter a collection to read or write, or * for all collections.");
    setCreated({ ...await call("POST", "/tokens", body), renews: Boolean(renewDays) });
    clear();
    again();
  };
  const state = token => token.revoked ? "revoked" : token.expires ? (token.expires * 1000 < Date.now() ? "expired" : `${token.renews ? "renews while it is used, " : ""}until ${moment(token.expires * 1000)}`) : "does not expire";
  const row = token => html`<tr key=${`${token.name} ${token.created}`}><td>${token.name}</td><td><code>${token.rights}</code></td><td>${token.roles.join(", ")}</td><td>${state(token)}</td>
    <td>${!token.revoked && html`<${Action} ask=${`Log ${token.name} out of all browsers and apps? The existing links and tokens will stop working, but you can create new ones.`} run=${() => revoke(token, "?before=now")}>Log out everywhere<//> `}
      ${!token.blocked && html`<${Action} class="danger" ask=${`Permanently revoke all tokens named ${token.name}? You won't be able to use this name again.`} run=${() => revoke(token)}>Revoke<//>`}</td></tr>`;
  return html`<section aria-label="Tokens"><h2>Tokens for people and programs</h2><${Problem} error=${error} />
    <${Table} label="List of tokens" heads=${["name", "rights", "roles", "state", ""]} rows=${found?.tokens.map(row)} />
    ${revoked && html`<p role="status">The earlier tokens of ${revoked.name} are revoked. Tokens that you create from now on will work.</p>`}
    <${Form} submit="Create token" run=${create}><${Input} label="Name" required placeholder="anna" ...${field("name")} />
      <label><span>Admin</span><input type="checkbox" checked=${draft.isAdmin} onChange=${event => field("isAdmin").set(event.target.checked)} /></label>
      ${!draft.isAdmin && html`<${Input} label="Reads" placeholder="orders, _fleet, or * for all" ...${field("read")} /><${Input} label="Writes" placeholder="orders" ...${field("write")} />`}
      <${Input} label="Roles" placeholder="for rules: driver, dispatch" ...${field("roles")} />
      <${Select} label="For" options=${[["person", "a person, with a link"], ["program", "a program"]]} ...${field("holder")} />
      <${Input} label="Days" type="number" min="0.001" step="any" placeholder=${renewDays ? "30, from each renewal" : "does not expire"} ...${field("days")} />
      <${Input} label="Renews for days" type="number" min="0.001" step="any" placeholder=${renewDays ? `${renewDays}, while it is used` : "does not renew"} ...${field("renewDays")} /><//>
    ${created && html`<div class="panel"><p role="status">Anyone who has this code or link can log in as ${created.name}. Share it now, because it is shown only once.</p><${LoginLink} ...${created} />
      <details><summary>Just the token, for use in a program</summary>
        ${created.renews && html`<p>This token expires unless its app renews it. For a token that needs no renewal, choose "a program" above.</p>`}<${Copyable} text=${created.token} /></details><p><button onClick=${() => setCreated()}>Hide</button></p></div>`}
    <${Command} method="POST" path="/tokens" body=${{ ...body, name: body.name || "anna", rights: rights || "read=orders" }} /></section>`;
}

function Rules() {
  const [found, error, again] = usePoll("/rules", 5000);
  const [draft, field, setDraft] = useDraft({ collection: "", read: "", write: "" });
  const body = Object.fromEntries(["read", "write"].filter(name => draft[name]).map(name => [name, draft[name]]));
  const save = async () => {
    await call("PUT", `/rules/${encodeURIComponent(draft.collection)}`, body);
    again();
  };
  return html`<section><h2>Rules</h2><${Problem} error=${error} />
    ${found?.rules.map(({ collection, rule }) => html`<div class="rule" key=${collection}><h3>${collection}</h3><dl>${Object.entries(rule ?? {}).filter(([, text]) => text).map(([kind, text]) => html`<dt>${kind}</dt><dd><code>${text}</code></dd>`)}</dl>
      <button onClick=${() => setDraft({ collection, read: rule?.read ?? "", write: rule?.write ?? "" })}>Edit</button>
      <${Action} class="danger" ask=${`Delete the rule of ${collection}? Access will then depend only on each token's permissions.`} run=${async () => { await call("DELETE", `/rules/${encodeURIComponent(collection)}`); again(); }}>Delete<//></div>`)}
    ${found?.rules.length === 0 && html`<p class="faint">No collection has a rule, so a token can access every document in the collections that its permissions cover.</p>`}
    <div class="form"><${Input} label="Collection" placeholder="orders" ...${field("collection")} /><${Input} label="Read if" placeholder="doc.driver == auth.name" ...${field("read")} /><${Input} label="Write if" placeholder="new.driver == auth.name" ...${field("write")} />
      <div class="bar"><${Action} class="primary" run=${save}>Save rule<//></div></div>
    <${Command} method="PUT" path=${`/rules/${draft.collection || "orders"}`} body=${Object.keys(body).length ? body : { read: "doc.driver == auth.name" }} /></section>`;
}

function Tester() {
  const [draft, field] = useDraft({ document: "", name: "", rights: "read=*", roles: "" });
  const [verdicts, setVerdicts] = useState();
  const [collection, ...id] = draft.document.split("/");
  const body = { collection, id: id.join("/"), principal: { name: draft.name, rights: draft.rights, roles: list(draft.roles) } };
  const say = (verb, verdict) => html`<li>${draft.name || "This client"} ${verdict.allowed ? "can" : "cannot"} ${verb} it. The ${verdict.decided_by === "admin" ? "admin permission" : verdict.decided_by} decided this.</li>`;
  return html`<section><h2>What could a client do?</h2>
    <div class="form"><${Input} label="Document" placeholder="orders/17" ...${field("document")} /><${Input} label="Name" placeholder="anna" ...${field("name")} /><${Input} label="Permissions" placeholder="read=*" ...${field("rights")} /><${Input} label="Roles" placeholder="dispatch" ...${field("roles")} />
      <div class="bar"><${Action} class="primary" run=${async () => setVerdicts(await call("POST", "/rules/test", body))}>Test<//></div></div>
    ${verdicts && html`<ul role="status">${say("read", verdicts.read)}${say("delete", verdicts.write)}</ul>`}
    <${Command} method="POST" path="/rules/test" body=${body} /></section>`;
}

export function Access() {
  const who = useSession();
  return html`<h1>Access</h1>
    ${who.open && html`<p class="notice">Clients need no token to be an admin of this node, so tokens and rules protect nothing here. To require tokens, start the node with <code>PEAT_HTTP_ACCESS=token</code>.</p>`}
    <${Tokens} /><${Rules} /><${Tester} />`;
}
