// What admins use to remove data for good: the erasure of a document, the retention of a collection, and its drop.
// @ts-check
import { html, useState } from "./preact.js";
import { Failure, call, documentPath, query } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Action, Command, Form, Input, Problem, count, useDraft } from "./parts.js";
import { useSession } from "./session.js";

const FINAL = "This cannot be undone. Edits that offline devices and phones have not sent yet will be discarded. Existing backups still contain the data.";
const ONLY_DELETE = "This collection keeps no history, so an erasure leaves no marker. An edit that someone has made offline can bring the content back.";

/** @param {string} collection */
const retentionPath = collection => `/retention/${encodeURIComponent(collection)}`;

/** @param {{ devices: string[], remedy: string } | undefined} unreached */
const unreachedText = unreached => (unreached ? ` ${count(unreached.devices.length, "device")} without permission to read it may still have a copy: ${unreached.remedy}.` : "");

/**
 * Sends an erasure. If the node rejects it because it has not caught up with the other hubs, asks whether to force it.
 * @param {string} path
 * @param {string} keep
 */
async function sendErasure(path, keep) {
  try {
    return await call("POST", path + query({ keep }));
  } catch (error) {
    const canForce = keep !== "" && error instanceof Failure && error.status === 409;
    if (!canForce || !confirm(`The node rejected this: ${error.message}. Force it anyway?`)) throw error;
    return call("POST", path + query({ keep, force: "true" }));
  }
}

/** @param {{ collection: string, id: string, exists: boolean, isLatest: boolean, done: () => void }} props */
export function EraseDocument({ collection, id, exists, isLatest, done }) {
  const { isAdmin } = useSession();
  const [result, setResult] = useState("");
  /** @param {string} keep */
  const erase = async keep => {
    const { absent_hubs, other_ids, unreached } = await sendErasure(`${documentPath(collection, id)}/erase`, keep);
    const warning = keep && absent_hubs.length ? ` These nodes are offline, so their unsent edits of this document will be discarded: ${absent_hubs.join(", ")}.` : "";
    const copies = other_ids?.length ? ` It was moved, so these ids have its content, too: ${other_ids.join(", ")}.` : "";
    setResult((keep ? `The earlier versions are erased.${warning}` : "The document is erased.") + copies + unreachedText(unreached));
    done();
  };
  return isAdmin && html`<div class="bar">
    <${Action} class="danger" run=${() => erase("")} ask=${`Erase ${id} with its files on all nodes? ${isLatest ? ONLY_DELETE : FINAL}`}>Erase document<//>
    ${exists && !isLatest && html`<${Action} class="danger" run=${() => erase("current")} ask=${`Erase all earlier versions of ${id} on all nodes? ${FINAL}`}>Erase earlier versions<//>`}
    ${result && html`<span role="status">${result}</span>`}</div>`;
}

/** @param {{ collection: string, stored: { delete_after: ?string, purge_after: ?string }, close: () => void }} props */
function RetentionForm({ collection, stored, close }) {
  const [draft, field] = useDraft({ delete_after: stored.delete_after ?? "", purge_after: stored.purge_after ?? "" });
  const body = Object.fromEntries(Object.entries(draft).map(([name, age]) => [name, age.replace(/\s|never/g, "") || null]));
  const save = async () => {
    await call("PUT", retentionPath(collection), body);
    close();
  };
  return html`<${Form} submit="Save" isDangerous=${Object.values(body).some(Boolean)} run=${save} discard=${close}>
      <${Input} label="Delete unchanged documents after" placeholder="never, or e.g. 365d" ...${field("delete_after")} />
      <${Input} label="Purge the history of deleted documents after" placeholder="never, or e.g. 30d" ...${field("purge_after")} /><//>
    <${Command} method="PUT" path=${retentionPath(collection)} body=${body} />`;
}

/** @param {{ collection: string, close: () => void }} props */
export function Retention({ collection, close }) {
  const [stored, error] = useLoaded(() => call("GET", retentionPath(collection)), [collection]);
  return html`<section class="panel"><h2>Retention</h2><p>These ages also apply to existing documents. A deleted document can be restored until its history is purged. Use d for days, h for hours, m for minutes and s for seconds.</p>
    <${Problem} error=${error} />${stored && html`<${RetentionForm} collection=${collection} stored=${stored} close=${close} />`}</section>`;
}

/** @param {{ collection: string, isLatest: boolean }} props */
export function DropCollection({ collection, isLatest }) {
  const [name, setName] = useState("");
  const [result, setResult] = useState("");
  const drop = async () => {
    const { erased, unreached } = await call("DELETE", `/collections/${encodeURIComponent(collection)}${query({ confirm: name })}`);
    setResult(`Erased ${count(erased, "document")}.${unreachedText(unreached)}`);
    setName("");
  };
  return html`<section class="panel"><h2>Drop the collection</h2>
    <p>This erases all of the collection's documents and their files on all nodes. Its rule and other settings are kept. ${isLatest ? ONLY_DELETE : FINAL}</p>
    <${Form} submit=${name === collection && "Erase all documents"} isDangerous run=${drop}><${Input} label="To confirm, type its name" value=${name} set=${setName} /><//>
    ${result && html`<p role="status">${result}</p>`}</section>`;
}
