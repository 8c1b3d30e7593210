// One document: a form, its JSON, its history, its conflicts, and the nodes that have it.
import { html, useRef, useState } from "./preact.js";
import { call, documentLink, documentPath, indent, parse, query, rawDocument, text } from "./api.js";
import { useEvents, useLoaded, usePages } from "./hooks.js";
import { Action, Command, Form, Input, Problem, author, moment, useDraft } from "./parts.js";
import { Risks } from "./risks.js";
import { useSession } from "./session.js";
import { DocumentConflicts } from "./conflicts.js";
import { Delivery } from "./delivery.js";
import { EraseDocument } from "./erase.js";
import { Fields, NewField, Place } from "./fields.js";
import { MoveDocument, MovedNotice } from "./move.js";
import { usePrefix, withPrefix } from "./prefix.js";
import { Replacements, useReplacements } from "./replaced.js";
import { Value, changedFields, isObject, isSame, position, replaced } from "./values.js";

const Content = ({ value, change, marked, examples, named }) => html`<${Fields} value=${value} change=${change} marked=${marked} named=${named} />
  ${position(value) && html`<${Place} label="the document" value=${value} change=${change} />`}
  ${change && html`<${NewField} value=${value} change=${change} examples=${examples} named=${named} />`}`;

const useSchemaFields = collection => useLoaded(() => call("GET", `/schemas/${encodeURIComponent(collection)}/fields`), [collection])[0]?.fields ?? [];

/** `edits` has for each edited field the `base` that the person saw, and the new `value`. Other fields follow the node. */
function DocumentForm({ collection, path, stored: { document, changed }, edits, setEdits, save }) {
  const [turn, setTurn] = useState(0);
  const fields = useSchemaFields(collection);
  // After a save whose response was lost, the node has the edit. A second one would count or append twice.
  const unsaved = [...edits].filter(([name, edit]) => !isSame(edit.value, document[name]));
  const [base, value] = ["base", "value"].map(side => unsaved.reduce((whole, [name, edit]) => replaced(whole, [name], edit[side]), document));
  const change = next => setEdits(new Map(changedFields(base, next).map(name => [name, { base: base[name], value: next[name] }])));
  const store = async () => {
    await save(JSON.stringify(base), JSON.stringify(value));
    // What was typed during the request is the next edit.
    setEdits(now => new Map([...now].map(([name, edit]) => [name, { ...edit, base: value[name] }]).filter(([, edit]) => !isSame(edit.base, edit.value))));
  };
  const discard = () => {
    setEdits(new Map());
    setTurn(turn + 1);
  };
  const overtaken = changedFields(base, document);
  return html`<${Form} submit=${edits.size > 0 && save && `Save ${[...edits.keys()].join(", ")}`} run=${store} discard=${discard} isSticky>
      <${Content} key=${turn} value=${value} change=${save && change} marked=${changed} named=${fields} />
      ${overtaken.map(name => html`<p class="notice" role="status">While you edited ${name}, it was changed to: <${Value} value=${document[name] ?? null} /></p>`)}<//>
    <${Command} method="PATCH" path=${path} type="application/merge-patch+json" body=${edits.size ? Object.fromEntries([...edits].map(([name, edit]) => [name, edit.value ?? null])) : { field: "value" }} />`;
}

function Json({ raw, save }) {
  const [edit, setEdit] = useState();
  const store = async () => {
    if (!isObject(parse(edit.json))) throw new Error("A document must be a JSON object.");
    await save(edit.base, edit.json);
    setEdit();
  };
  return html`<${Form} submit=${edit && "Save"} run=${store} discard=${() => setEdit()} isSticky>
    <textarea aria-label="JSON" rows=${Math.min(40, raw.split("\n").length + 1)} spellcheck=${false} readOnly=${!save} value=${edit?.json ?? raw} onInput=${event => setEdit({ base: raw, ...edit, json: event.target.value })} /><//>`;
}

function History({ path, version, canRestore }) {
  const { items, error, more } = usePages(`${path}/history?limit=20`, "changes", { cursor: "before", version });
  const [shown, show] = useState();
  const replacements = useReplacements(path, items, !more);
  const what = change => change.action === "delete" ? "deleted it" : `${change.restored ? "restored" : "changed"} ${change.fields.map(field => field.replace(/^doc\./, "")).join(", ") || "it"}`;
  return html`<${Problem} error=${error?.status !== 404 && error} /><ul class="events">${items.map(change => html`<li key=${change.version}><time>${moment(change.at)}</time>
      ${author(change)} ${what(change)}
      ${change.action !== "delete" && html`<span class="actions"><${Action} run=${async () => show({ ...await call("GET", `${path}?version=${change.version}`), of: change.version })}>View<//>
        ${canRestore && change.version !== version && html`<${Action} run=${() => call("POST", `${path}/restore?version=${change.version}`)}>Restore<//>`}</span>`}
      <${Replacements} replacements=${replacements.get(change.version)} />
      ${shown?.of === change.version && html`<div class="panel form" role="group" aria-label="Older version"><${Content} value=${shown.document} /></div>`}</li>`)}</ul>
    ${more && html`<${Action} run=${more}>Show older changes<//>`}<${Command} path=${`${path}/history`} />`;
}

function Replicas({ path, version }) {
  const [found, error] = useLoaded(() => call("GET", `${path}/sync`), [path, version]);
  return html`<${Problem} error=${error} />${found && html`<p>${found.replicas.join(", ")}</p>
    <ul>${found.peers.filter(peer => !peer.has_document).map(peer => html`<li class="behind">${peer.name}: ${peer.reason}</li>`)}</ul><${Risks} blobs=${found.blobs} />`}`;
}

const TABS = { form: "Form", json: "JSON", history: "History", nodes: "Nodes and conflicts" };

export function Document({ collection, id, settings }) {
  const [path, back, isLatest] = [documentPath(collection, id), documentLink(collection), settings?.history === "latest"];
  const [edits, setEdits] = useState(new Map());
  const [tab, setTab] = useState("form");
  const [hasExpired, setExpired] = useState(false);
  const [erasures, setErasures] = useState(0);
  const [isMoving, setMoving] = useState(false);
  const last = useRef();
  const [{ stored, rights } = {}, error, again] = useLoaded(async () => {
    const reading = text("GET", path).catch(error => { if (error.status !== 404) throw error; });
    const [response, rights] = await Promise.all([reading, call("GET", `/rights/${encodeURIComponent(collection)}${query({ id })}`)]);
    const stored = response && { ...parse(response), response };
    if (stored && last.current) stored.changed = changedFields(last.current, stored.document);
    last.current = stored?.document;
    return { stored, rights };
  }, []);
  useEvents(`/events${query({ collection, filter: `id == ${JSON.stringify(id)}`, snapshot: "false" })}`, events => {
    setExpired(events.at(-1).expired);
    again();
  });
  // The node writes only the differences to `base`, so changes of other people stay.
  const save = rights?.write && (async (base, json) => {
    // Without `expires_at`, the write would replace the expiry that the page shows by that of the collection.
    await call("PUT", path + query({ based_on: "body", expires_at: stored.expires_at }), `{"base":${base},"document":${json}}`);
    await again();
  }) || undefined;
  const remove = async () => {
    await call("DELETE", path);
    location.hash = back;
  };
  const history = html`<${History} key=${erasures} path=${path} version=${stored?.version} canRestore=${save && !isLatest} />`;
  return html`<p><a href=${back}>← ${collection}</a></p>
    <div class="bar"><h1>${id}</h1>${stored && !save && html`<span class="faint">Read only</span>`}
      ${stored?.expires_at && html`<span class="behind">Expires ${moment(stored.expires_at)}</span>`}
      ${stored && save && !isLatest && stored.document.moved_to == null && html`<button type="button" aria-expanded=${isMoving} onClick=${() => setMoving(!isMoving)}>Move</button>`}
      ${stored && rights.delete && html`<${Action} class="danger last" run=${remove} ask=${`Delete ${id} on all nodes? ${isLatest ? "It cannot be restored." : "Its history is kept, so you can restore it."}`}>Delete<//>`}</div>
    <${Problem} error=${error} />
    ${stored && isMoving && html`<${MoveDocument} collection=${collection} id=${id} close=${() => setMoving(false)} />`}
    <${MovedNotice} collection=${collection} to=${stored?.document.moved_to} />
    ${rights && !stored && html`<p role="status">This document ${hasExpired ? "has expired" : "does not exist"}.</p>${!isLatest && history}`}
    ${stored && html`<${Delivery} path=${path} version=${stored.version} />`}
    ${stored && html`<div role="tablist" class="tabs">${Object.entries(TABS).map(([name, title]) => html`<button role="tab" aria-selected=${String(tab === name)} onClick=${() => setTab(name)}>${title}</button>`)}</div>
      <div role="tabpanel" aria-label=${TABS[tab]}>
      ${tab === "form" && html`<${DocumentForm} collection=${collection} path=${path} stored=${stored} edits=${edits} setEdits=${setEdits} save=${save} />`}
      ${tab === "json" && html`<${Json} raw=${indent(rawDocument(stored.response))} save=${save} /><p class="faint">Version <code>${stored.version}</code></p><${Command} path=${path} />`}
      ${tab === "history" && history}
      ${tab === "nodes" && html`<h2>Nodes with this version</h2><${Replicas} path=${path} version=${stored.version} />
        <h2>Conflicts</h2><${DocumentConflicts} collection=${collection} id=${id} version=${stored.version} none=${isLatest ? "This collection keeps no history, so the later edit wins, and no conflict is kept." : "No value has been lost to a concurrent edit."} />
        <${Command} path=${`${path}/sync`} /><${Command} path=${`${path}/conflicts`} />`}</div>`}
    ${rights && (!stored || tab === "history") && html`<${EraseDocument} collection=${collection} id=${id} exists=${Boolean(stored)} isLatest=${isLatest} done=${() => setErasures(erasures + 1)} />`}`;
}

/** `examples` are other documents of the collection. */
export function NewDocument({ collection, settings, examples, prefixes, close }) {
  const { canRead } = useSession();
  const [draft, field, clear] = useDraft({ id: "", ttl: "" });
  const [prefix, prefixInput] = usePrefix(collection, prefixes);
  const [value, change] = useState({});
  const [json, setJson] = useState();
  const [created, setCreated] = useState();
  const fields = useSchemaFields(collection);
  const save = async () => {
    const [id, body, parameters] = [withPrefix(prefix, draft.id.trim()), json ?? value, { ttl: draft.ttl.replaceAll(" ", "") }];
    const written = id ? await call("PUT", documentPath(collection, id) + query(parameters), body, { "if-none-match": "*" })
      : await call("POST", `/documents/${encodeURIComponent(collection)}${query({ ...parameters, prefix })}`, body);
    if (canRead(collection)) location.hash = documentLink(collection, written.id);
    setCreated(written.id);
    clear();
    change({});
    setJson();
  };
  return html`<section class="panel"><h2>New document</h2>${created && html`<p role="status">${created} is saved.</p>`}
    <${Form} submit="Create" run=${save} discard=${close}>${prefixInput}<${Input} label="Id" placeholder="generated" ...${field("id")} />
      ${settings?.history === "latest" && html`<${Input} label="Expires after" placeholder=${settings.ttl ?? "never, or e.g. 10m, 1h, 30d"} ...${field("ttl")} />`}
      ${json === undefined ? html`<${Content} value=${value} change=${change} examples=${examples} named=${fields} /><div><button type="button" onClick=${() => setJson(JSON.stringify(value, null, 2))}>Edit as JSON</button></div>`
        : html`<textarea aria-label="JSON" rows="8" spellcheck=${false} value=${json} onInput=${event => setJson(event.target.value)} />`}<//></section>`;
}
