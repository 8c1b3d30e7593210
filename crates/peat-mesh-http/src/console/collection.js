// The documents of one collection: a table with search and live changes, and a map.
import { html, useMemo, useRef, useState } from "./preact.js";
import { call, documentLink, query } from "./api.js";
import { useEvents, useLoaded, usePages, usePoll } from "./hooks.js";
import { Action, Command, Problem, SortHead, count } from "./parts.js";
import { useSession } from "./session.js";
import { NewDocument } from "./document.js";
import { DropCollection, Retention } from "./erase.js";
import { Located, positionFields } from "./located.js";
import { MovedMark, hasMoved } from "./move.js";
import { Schema } from "./schema.js";
import { Search, filterOf } from "./search.js";
import { CollectionSettings } from "./settings.js";
import { Export, Import } from "./tables.js";
import { Value, changedFields, pathOf } from "./values.js";

const PAGE_COUNT = 100;
const COLUMNS_COUNT_MAX = 8;

/** Returns the fields that most documents have. */
function columns(rows) {
  const counts = new Map();
  for (const { document } of rows) for (const name of Object.keys(document)) if (name !== "moved_to" || !hasMoved(document)) counts.set(name, (counts.get(name) ?? 0) + 1);
  const weight = name => counts.get(name) * (/^(name|title)$/i.test(name) ? 2 : 1);
  return [...counts.keys()].sort((a, b) => weight(b) - weight(a)).slice(0, COLUMNS_COUNT_MAX);
}

function Rows({ collection, rows, order, sort }) {
  const names = columns(rows);
  const heading = (path, name) => html`<${SortHead} title=${name} field=${path} order=${order} sort=${sort} />`;
  // A changed cell gets a new key, which starts its highlight again.
  const cell = ({ document, changed, version }, name) => html`<td key=${changed?.includes(name) ? name + version : name} class=${changed?.includes(name) ? "new" : ""}>
    ${Object.hasOwn(document, name) && html`<${Value} value=${document[name]} />`}</td>`;
  return html`<div class="scroll" tabindex="0" role="region" aria-label=${`Documents of ${collection}`}><table>
    <thead><tr>${heading("id", "id")}${names.map(name => heading(pathOf([name]), name))}</tr></thead>
    <tbody>${rows.map(row => html`<tr key=${row.id} class=${hasMoved(row.document) ? "faint" : ""}>
      <td><a href=${documentLink(collection, row.id)}>${row.id}</a><${MovedMark} collection=${collection} document=${row.document} /></td>${names.map(name => cell(row, name))}</tr>`)}</tbody></table></div>`;
}

/** Applies live changes to the loaded rows. `unseen` counts changes of other documents. */
function withEvents(state, events) {
  const rows = new Map(state.items.map(row => [row.id, row]));
  let { unseen = 0 } = state;
  for (const { action, id, version, document } of events) {
    const old = rows.get(id);
    const isComplete = !state.page.next && !unseen;
    if (action === "leave") unseen += rows.delete(id) || isComplete ? 0 : 1;
    else if (old || (isComplete && rows.size < state.loadedCount + PAGE_COUNT)) rows.set(id, { id, version, document, changed: changedFields(old?.document ?? {}, document) });
    else unseen += 1;
  }
  return { ...state, items: [...rows.values()], unseen };
}

function Matches({ collection, filter, examples }) {
  const [order, sort] = useState("id");
  const [turn, setTurn] = useState(0);
  const [expired, setExpired] = useState(0);
  const mapListener = useRef();
  const path = `/documents/${encodeURIComponent(collection)}${query({ filter, order: order === "id" ? "" : order, limit: PAGE_COUNT })}`;
  const { items: rows, page, unseen, error, more, again, update } = usePages(path, "documents");
  const isComplete = page && !page.next && !unseen;
  // Apart from the rows, because counting can take longer than a query may.
  const counting = `/documents/${encodeURIComponent(collection)}${query({ filter, limit: 1, total: true })}`;
  const [counted] = useLoaded(signal => page && !isComplete && call("GET", counting, undefined, {}, signal), [Boolean(page), isComplete, turn]);
  const reload = () => {
    again();
    setTurn(turn + 1);
  };
  useEvents(`/events${query({ collection, filter: filter || "true", snapshot: "false" })}`, events => {
    if (events.some(event => event.action === "reset")) reload();
    // Documents can change between the first request and the start of the stream.
    else if (events.some(event => event.action === "live")) again();
    const changes = events.filter(event => event.id !== undefined);
    update(state => withEvents(state, changes));
    mapListener.current?.(changes);
    setExpired(expired + changes.filter(event => event.expired).length);
  });
  const documents = useMemo(() => rows.map(row => row.document), [rows]);
  if (documents.length) examples.current = documents;
  const fields = useMemo(() => positionFields(documents), [documents]);
  const total = isComplete ? rows.length : counted?.total ?? (filter ? undefined : page?.count ?? undefined);
  return html`<${Problem} error=${error} />
    <p role="status" class="caption">${total !== undefined && (filter ? `${total.toLocaleString()} ${total === 1 ? "match" : "matches"}` : count(total, "document"))}
      ${expired > 0 && html`<span class="faint">, ${expired.toLocaleString()} just expired</span>`}</p>
    ${page?.notes?.map(note => html`<p class="notice" key=${note}>${note}</p>`)}
    ${fields.length > 0 && html`<${Located} key=${turn} collection=${collection} filter=${filter} fields=${fields} listener=${mapListener} />`}
    ${unseen > 0 && html`<p>${count(unseen, "change")} to documents that are not in the table. <button onClick=${reload}>Show the newest</button></p>`}
    ${rows.length > 0 && html`<${Rows} collection=${collection} rows=${rows} order=${order} sort=${sort} />`}
    ${more && html`<p><${Action} run=${more}>Show more<//></p>`}
    <${Command} path=${path} />`;
}

/** `text` is what the person searches for. `settings` is the response of `/collections/{name}`. */
export function Collection({ collection, settings, configured, text, search }) {
  const { isAdmin, canRead } = useSession();
  const [rights] = usePoll(`/rights/${encodeURIComponent(collection)}`, 10_000);
  const [panel, open] = useState();
  const [imports, setImports] = useState(0);
  const examples = useRef([]);
  const [filter, close, isLatest] = [filterOf(text), () => open(), settings?.history === "latest"];
  const button = (name, kind) => html`<button class=${kind} aria-expanded=${String(panel === name)} onClick=${() => open(panel === name ? undefined : name)}>${name}</button>`;
  return html`<div class="bar"><h1>${collection}</h1>${rights && (rights.write ? [button("New document"), button("Import")] : html`<span class="faint">You cannot add documents here.</span>`)}
      ${canRead(collection) && html`<${Export} collection=${collection} filter=${filter} />`}${isAdmin && button("Schema")}${isAdmin && [button(isLatest ? "Expiry" : "Retention"), button("Drop", "danger last")]}</div>
    ${isLatest && html`<p class="faint">Keeps only the latest version of each document.${settings.ttl && ` Documents expire ${settings.ttl} after their last write.`}</p>`}
    ${panel === "New document" && html`<${NewDocument} collection=${collection} settings=${settings} examples=${examples.current} prefixes=${rights?.write_prefixes} close=${close} />`}
    ${panel === "Schema" && html`<${Schema} collection=${collection} />`}
    ${panel === "Import" && html`<${Import} collection=${collection} imported=${() => setImports(imports + 1)} close=${close} />`}
    ${panel === "Expiry" && html`<${CollectionSettings} settings=${settings} done=${() => { configured(); close(); }} />`}
    ${panel === "Retention" && html`<${Retention} collection=${collection} close=${close} />`}
    ${panel === "Drop" && html`<${DropCollection} collection=${collection} isLatest=${isLatest} />`}
    ${canRead(collection) ? html`<${Search} text=${text} examples=${examples} search=${search} /><${Matches} key=${`${imports} ${filter}`} collection=${collection} filter=${filter} examples=${examples} />`
      : html`<p>You cannot read the documents of this collection.</p>`}`;
}
