// The form that moves a document to another id, and the marks of the old document.
// @ts-check
import { html, useState } from "./preact.js";
import { call, documentLink, documentPath } from "./api.js";
import { Command, Form, Input } from "./parts.js";

/** @param {{ collection: string, id: string, close: () => void }} props */
export function MoveDocument({ collection, id, close }) {
  const [text, setText] = useState(id);
  const [path, to] = [`${documentPath(collection, id)}/move`, text.trim()];
  const move = async () => {
    await call("POST", path, { to });
    close();
    location.hash = documentLink(collection, to);
  };
  return html`<section class="panel"><h2>Move to another id</h2>
    <p>This copies the content to a new document. Edits that arrive for ${id} later become conflicts of the new document.</p>
    <${Form} submit=${to && to !== id && "Move the document"} run=${move} discard=${close}><${Input} label="New id" value=${text} set=${setText} /><//>
    <${Command} method="POST" path=${path} body=${{ to }} /></section>`;
}

/** @param {{ collection: string, to: unknown }} props */
export const MovedNotice = ({ collection, to }) =>
  typeof to === "string" && html`<p class="notice" role="status">This document has moved to <a href=${documentLink(collection, to)}>${to}</a>.</p>`;

/** @param {Record<string, unknown>} document */
export const hasMoved = document => typeof document.moved_to === "string";

/** @param {{ collection: string, document: Record<string, any> }} props */
export const MovedMark = ({ collection, document }) =>
  hasMoved(document) && html`<small>moved to <a href=${documentLink(collection, document.moved_to)}>${document.moved_to}</a></small>`;
