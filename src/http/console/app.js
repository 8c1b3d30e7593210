// The frame of the console: its views, the state of the node, and the login.
import { html, render, useEffect, useState } from "./preact.js";
import { call } from "./api.js";
import { Command, Problem, usePoll } from "./parts.js";
import { Access } from "./access.js";
import { Documents } from "./documents.js";
import { Files } from "./files.js";
import { Mesh } from "./mesh.js";
import { NodeView } from "./node.js";

const VIEWS = { mesh: ["Mesh", Mesh], documents: ["Documents", Documents], files: ["Files", Files], access: ["Access", Access], node: ["Node", NodeView] };

function useRoute() {
  const read = () => location.hash.replace(/^#\/?/, "").split("/").filter(Boolean).map(decodeURIComponent);
  const [route, setRoute] = useState(read);
  useEffect(() => {
    const change = () => setRoute(read());
    addEventListener("hashchange", change);
    return () => removeEventListener("hashchange", change);
  }, []);
  return route;
}

function Login({ reason, enter }) {
  const [token, setToken] = useState("");
  const [error, setError] = useState();
  const send = async event => {
    event.preventDefault();
    try {
      await call("POST", "/login", { token: token.trim() });
      enter();
    } catch (error) {
      setError(error);
    }
  };
  return html`<main class="login"><h1>peat-mesh</h1><p>${reason}</p>
    <form onSubmit=${send}><label>Token <input type="password" autocomplete="current-password" required value=${token} onInput=${event => setToken(event.target.value)} /></label><button class="primary">Log in</button></form>
    <${Problem} error=${error} /></main>`;
}

/** The views of an admin. Others see only documents. */
function Admin({ view, rest, who, leave }) {
  const [sync] = usePoll("/sync", 1000);
  const [, View] = VIEWS[view] ?? VIEWS.mesh;
  return html`<${Frame} view=${VIEWS[view] ? view : "mesh"} views=${Object.keys(VIEWS)} who=${who} leave=${leave}
      state=${sync && html`<a href="#/mesh" class=${`state ${sync.in_sync ? "" : "behind"}`}>${sync.in_sync ? "✓ in sync" : sync.connected ? "✗ not in sync" : "✗ no peer connected"}</a>`}>
    <${View} path=${rest} sync=${sync} /><//>`;
}

function Frame({ view, views, who, leave, state, children }) {
  const [node, error] = usePoll("/node", 5000);
  useEffect(() => { document.title = node ? `${node.node_id} – peat-mesh` : "peat-mesh"; }, [node?.node_id]);
  return html`<a class="skip" href="#main" onClick=${event => { event.preventDefault(); document.querySelector("main").focus(); }}>Skip to the content</a>
    <header><a class="name" href="#/mesh"><img src="/console/icon.svg" alt="" width="22" height="22" />${node?.node_id ?? "peat-mesh"}</a>
      <nav aria-label="Views">${views.map(name => html`<a href=${`#/${name}`} aria-current=${name === view ? "page" : undefined}>${VIEWS[name][0]}</a>`)}</nav>
      <span class="end">${state}${who.name ? html`<button onClick=${leave}>Log out ${who.name}</button>` : who.rights !== "admin" && html`<button onClick=${leave}>Log in</button>`}<a href="/api/docs">API</a></span></header>
    <main id="main" tabindex="-1"><${Problem} error=${error} />${children}</main>`;
}

function App() {
  const [view = "mesh", ...rest] = useRoute();
  const [{ who, reason }, setSession] = useState({});
  const enter = () => call("GET", "/login").then(who => setSession({ who }), error => setSession({ reason: error.message }));
  useEffect(() => { enter(); }, []);
  if (reason) return html`<${Login} reason=${reason} enter=${enter} />`;
  if (!who) return null;
  Command.needsToken = who.name !== null;
  // Clients without a token can have some rights, too. They can log in for more.
  const leave = async () => {
    await call("DELETE", "/login");
    setSession({ reason: "Log in with a token." });
  };
  if (who.rights === "admin") return html`<${Admin} view=${view} rest=${rest} who=${who} leave=${leave} />`;
  return html`<${Frame} view="documents" views=${["documents"]} who=${who} leave=${leave}><${Documents} path=${view === "documents" ? rest : []} /><//>`;
}

render(html`<${App} />`, document.body);
