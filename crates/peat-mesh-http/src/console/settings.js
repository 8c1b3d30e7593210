// The form that creates a collection, or changes when its documents expire.
import { html } from "./preact.js";
import { call } from "./api.js";
import { Command, Form, Input, Select, useDraft } from "./parts.js";
import { useSession } from "./session.js";

const HISTORIES = [["full", "every version: for orders, notes, reports"], ["latest", "only the latest version: for positions, readings"]];

/** Without `settings`, the collection is new. Calls `done` with its name. */
export function CollectionSettings({ settings, done }) {
  const { isAdmin } = useSession();
  const [draft, field] = useDraft({ name: "", history: "full", ...settings, ttl: settings?.ttl ?? "" });
  const isLatest = draft.history === "latest";
  const body = { history: "latest", ttl: draft.ttl.replaceAll(" ", "") || null };
  const save = async () => {
    // A collection with history needs no setting: its first document creates it.
    if (isLatest) await call("PUT", `/collections/${draft.name}`, body);
    done(draft.name);
  };
  return html`<section class="panel"><h2>${settings ? "Expiry for future writes" : "New collection"}</h2>
    <${Form} submit=${settings ? "Save" : "Create collection"} run=${save}>
      ${!settings && html`<${Input} label="Name" required pattern="[A-Za-z0-9][A-Za-z0-9_.\\-]{0,63}" title="Letters, digits and - _ ." ...${field("name")} />`}
      ${!settings && isAdmin && html`<${Select} label="Keeps (cannot change)" options=${HISTORIES} ...${field("history")} />`}
      ${isLatest && html`<${Input} label="Documents expire after" placeholder="never, or e.g. 90s, 10m, 1h, 30d" ...${field("ttl")} />`}<//>
    ${isLatest && html`<${Command} method="PUT" path=${`/collections/${draft.name || "positions"}`} body=${body} />`}</section>`;
}
