// The JSON Schema of a collection, and the documents that do not fit it.
// @ts-check
import { html, useState } from "./preact.js";
import { call, documentLink, query } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Action, Command, Form, Problem, Table, count } from "./parts.js";

const EXAMPLE = { required: ["name"], properties: { name: { type: "string" } } };
/** The search stops when it has this many documents. */
const UNFIT_COUNT_MAX = 100;

/** @typedef {{ id: string, violations: { path: string, message: string }[] }} UnfitDocument */
/** @typedef {{ documents: UnfitDocument[], checked: number, next: string | null }} UnfitPage */

/** @param {{ collection: string, path: string }} properties */
function Unfit({ collection, path }) {
  const [found, error] = useLoaded(async (/** @type {AbortSignal} */ signal) => {
    /** @type {UnfitPage} */
    const all = { documents: [], checked: 0, next: null };
    do {
      /** @type {UnfitPage} */
      const page = await call("GET", `${path}/violations${query({ after: all.next })}`, undefined, {}, signal);
      all.documents.push(...page.documents);
      all.checked += page.checked;
      all.next = page.next;
    } while (all.next && all.documents.length < UNFIT_COUNT_MAX);
    return all;
  }, [path]);
  /** @param {UnfitDocument} document */
  const row = ({ id, violations }) => html`<tr key=${id}><td><a href=${documentLink(collection, id)}>${id}</a></td>
    <td class="wrap">${violations.map(({ path, message }) => html`<div><code>${path}</code> ${message}</div>`)}</td></tr>`;
  if (error) return html`<${Problem} error=${error} />`;
  return html`<p role="status">${found ? `Checked ${found.next ? "the first " : ""}${count(found.checked, "document")}, ${found.documents.length} with violations.` : "Checking…"}</p>
    <${Table} label="Documents that violate the schema" heads=${["document", "violations"]} rows=${found?.documents.map(row)} />`;
}

/** @param {{ collection: string }} properties */
export function Schema({ collection }) {
  const path = `/schemas/${encodeURIComponent(collection)}`;
  const [listed, error, again] = useLoaded(() => call("GET", "/schemas"), []);
  const [edited, edit] = useState(/** @type {string | undefined} */ (undefined));
  const [checks, setChecks] = useState(0);
  // Only the response to a save can name a repeated key.
  const [saved, setSaved] = useState(/** @type {{ warnings?: string[] } | undefined} */ (undefined));
  const found = listed?.schemas.find((/** @type {{ collection: string }} */ entry) => entry.collection === collection);
  const stored = found?.schema;
  /** @type {(method: string, body?: string) => Promise<void>} */
  const send = async (method, body) => {
    setSaved(await call(method, path, body));
    await again();
    edit(undefined);
    setChecks(0);
  };
  return html`<section class="panel"><h2>Schema</h2><${Problem} error=${error} />
    <p class="faint">Nodes reject writes that violate this JSON Schema. An existing document that violates it is kept, and you can edit that document as long as you add no new violation.</p>
    ${listed && html`<${Form} submit=${edited !== undefined && "Save schema"} run=${() => send("PUT", edited)} discard=${() => edit(undefined)}>
      <textarea aria-label="JSON Schema" rows="12" spellcheck=${false} placeholder=${JSON.stringify(EXAMPLE)} value=${edited ?? (stored ? JSON.stringify(stored, null, 2) : "")}
        onInput=${(/** @type {{ target: HTMLTextAreaElement }} */ event) => edit(event.target.value)} /><//>`}
    ${(saved ?? found)?.warnings?.map((/** @type {string} */ warning) => html`<p class="notice" role="alert" key=${warning}>${warning}</p>`)}
    ${stored && html`<p class="bar">${found.lenient && html`<${Action} run=${() => send("PUT", JSON.stringify(stored))}>Set again<//>`}<button onClick=${() => setChecks(checks + 1)}>Check documents</button>
      <${Action} class="danger" ask=${`Delete the schema of ${collection}?`} run=${() => send("DELETE")}>Delete schema<//></p>`}
    ${stored && checks > 0 && html`<${Unfit} key=${checks} collection=${collection} path=${path} />`}
    <${Command} method="PUT" path=${path} body=${stored ?? EXAMPLE} /></section>`;
}
