// The frame of the console: its views, the state of the node, and the session.
import { html, render, useEffect, useState } from "./preact.js";
import { LOGIN_ENDED, call, nodeUrl } from "./api.js";
import { usePoll } from "./hooks.js";
import { Action, Problem, moment } from "./parts.js";
import { risks } from "./risks.js";
import { Session, useRenewal, useSession } from "./session.js";
import { SpaceWarnings } from "./space.js";
import { Login, LoginLink, logIn, takeLinkedToken } from "./login.js";
import { finishSignOn } from "./sso.js";
import { Access } from "./access.js";
import { Conflicts } from "./conflicts.js";
import { Documents } from "./documents.js";
import { Files } from "./files.js";
import { Fleet } from "./fleet.js";
import { Groups } from "./groups.js";
import { Members } from "./members.js";
import { Mesh } from "./mesh.js";
import { NodeView } from "./node.js";
import { Nodes, connected } from "./nodes.js";
import { Overview } from "./overview.js";

const DATA_VIEWS = { documents: ["Documents", Documents], files: ["Files", Files], conflicts: ["Conflicts", Conflicts] };

/** What a kind of user gets: views, of which the first is the default, and the path with the state of the mesh. */
const ADMIN = {
  views: { mesh: ["Mesh", Mesh], fleet: ["Fleet", Fleet], groups: ["Groups", Groups], ...DATA_VIEWS, access: ["Access", Access], members: ["Members", Members], node: ["Node", NodeView] },
  statePath: "/sync",
  describe: sync => ({
    isGood: sync.in_sync,
    text: [sync.in_sync ? "in sync" : sync.connected ? "not in sync" : "no peer connected", ...risks(sync.blobs).map(risk => risk.text), ...(sync.clock ? ["wrong clock"] : [])].join(", "),
  }),
};
const HUB_ADMINS = { ...ADMIN, views: { overview: ["Overview", Overview], fleet: ADMIN.views.fleet, groups: ADMIN.views.groups, ...ADMIN.views } };
const OTHERS = { views: { ...DATA_VIEWS, mesh: ["Nodes", Nodes] }, statePath: "/nodes", describe: connected };
const DISPATCHERS = { ...OTHERS, views: { ...OTHERS.views, fleet: ADMIN.views.fleet } };

function useListener(name, listen) {
  useEffect(() => {
    addEventListener(name, listen);
    return () => removeEventListener(name, listen);
  }, []);
}

function readRoute() {
  try {
    // The list of a fleet and the page of a collection read their own filters.
    return location.hash.replace(/^#\/?/, "").replace(/^(fleet|documents\/[^/?]+)\?.*/, "$1").split("/").filter(Boolean).map(decodeURIComponent);
  } catch {
    return [];
  }
}

/** Returns whether an admin is at a node that knows leaves; `undefined` at first. A large fleet is costly to list, so a hub is asked once. */
function useIsHub(isAdmin) {
  const [isHub, setHub] = useState(isAdmin ? undefined : false);
  const [, error] = usePoll("/fleet?limit=0", 5000, async (...request) => {
    if (isAdmin && !isHub) setHub((await call(...request)).count > 0);
  }, isHub === true);
  return isHub ?? (error && false);
}

function Frame({ exchanged, warning, leave }) {
  const who = useSession();
  const expires = useRenewal();
  const isHub = useIsHub(who.isAdmin);
  const { views, statePath, describe } = isHub ? HUB_ADMINS : who.isAdmin ? ADMIN : who.seesFleet ? DISPATCHERS : OTHERS;
  const [[wanted, ...rest], setRoute] = useState(readRoute);
  const [node, error] = usePoll("/node", 5000);
  const [state] = usePoll(statePath, 1000);
  useListener("hashchange", () => setRoute(readRoute()));
  useEffect(() => setRoute(readRoute()), []);
  useEffect(() => { document.title = node ? `${node.node_id} – peat-mesh` : "peat-mesh"; }, [node?.node_id]);
  const view = Object.hasOwn(views, wanted) ? wanted : Object.keys(views)[0];
  const summary = error ? { text: "no response" } : state && describe(state);
  // On a phone, the views are one row that scrolls.
  useEffect(() => { document.querySelector("header [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" }); }, [view, isHub]);
  if (isHub === undefined) return null;
  return html`<a class="skip" href="#main" onClick=${event => { event.preventDefault(); document.querySelector("main").focus(); }}>Skip to the content</a>
    <header><a class="name" href="#/"><img src=${nodeUrl("/console/icon.svg")} alt="" width="22" height="22" /><span title=${node?.node_id}>${node?.node_id ?? "peat-mesh"}</span></a>
      <nav aria-label="Views">${Object.entries(views).map(([name, [title]]) => html`<a key=${name} href=${`#/${name}`} aria-current=${name === view ? "page" : undefined}>${title}</a>`)}</nav>
      <span class="end">${summary && html`<a href="#/mesh" title=${summary.text} class=${`state ${summary.isGood ? "" : "behind"}`}>${summary.isGood ? "✓" : "✗"} ${summary.text}</a>`}
        ${!who.open && html`<${Action} run=${leave} title=${expires ? `Logged in until ${moment(expires * 1000)}` : ""}>${who.name ? `Log out ${who.name}` : "Log in"}<//>`}
        ${who.isAdmin && html`<a href=${nodeUrl("/api/docs")}>API</a>`}</span></header>
    <main id="main" tabindex="-1"><${Problem} error=${error} />
      ${!who.rights && html`<p class="notice" role="alert">Ask an admin, because ${warning ?? "this login has no rights: PEAT_ROLES has none of its roles"}.</p>`}
      ${who.isAdmin && html`<${SpaceWarnings} />`}
      ${exchanged && html`<details class="panel"><summary>Log in your phone, too</summary><${LoginLink} name=${who.name} token=${exchanged} /></details>`}
      <${views[view][1]} path=${view === wanted ? rest : []} state=${state} node=${node} /></main>`;
}

function App() {
  const [session, setSession] = useState();
  // A link is shown only once, so its login must outlast the browser.
  const enter = async (token, remember = true, warning) => {
    try {
      const exchanged = token ? await logIn(token, remember) : undefined;
      setSession({ who: await call("GET", "/login"), exchanged, warning });
    } catch (error) {
      if (error.status !== 401) setSession({ error });
      else if (token) setSession(last => ({ hint: last?.hint, error: new Error(`This login does not work: ${error.message}`) }));
      else setSession({ hint: error.message });
    }
  };
  useEffect(() => {
    finishSignOn().then(
      login => enter(login?.token ?? takeLinkedToken(), login?.remember, login?.warning),
      error => setSession({ error: new Error(`This login does not work: ${error.message}`) }),
    );
  }, []);
  useListener("hashchange", () => {
    const token = takeLinkedToken();
    if (token) enter(token);
  });
  useListener(LOGIN_ENDED, () => setSession(last => last?.who ? { error: new Error("Your login has ended.") } : last));
  if (!session) return null;
  const { who, exchanged, warning, error, hint } = session;
  if (!who) return html`<${Login} error=${error} hint=${hint} enter=${enter} />`;
  // Clients without a token can have some rights, too. They can log in for more.
  const leave = async () => {
    await call("DELETE", "/login");
    setSession({});
  };
  return html`<${Session.Provider} value=${who}><${Frame} key=${`${who.name} ${who.rights} ${who.ends}`} exchanged=${exchanged} warning=${warning} leave=${leave} /><//>`;
}

render(html`<${App} />`, document.body);
