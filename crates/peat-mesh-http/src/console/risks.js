// Files of documents that this node lacks, or that no other node is known to have.
import { html } from "./preact.js";
import { documentLink } from "./api.js";
import { Table, count } from "./parts.js";

const KINDS = { missing: "missing on this node", only_here: "only on this node" };

/** Returns a phrase for each kind of risk in the `blobs` of a sync status. */
export const risks = blobs => Object.entries(KINDS).filter(([kind]) => blobs?.[`${kind}_count`])
  .map(([kind, words]) => ({ kind, text: `${count(blobs[`${kind}_count`], "file")} ${words}` }));

export function Risks({ blobs }) {
  const row = blob => html`<tr key=${blob.hash}><td><a href=${documentLink(blob.collection, blob.id)}>${blob.collection}/${blob.id}</a></td>
    <td><code title=${blob.hash}>${blob.hash.slice(0, 16)}…</code></td><td>${blob.reason}</td></tr>`;
  return risks(blobs).map(({ kind, text }) => html`<section key=${kind}><h2 class="behind">${text}</h2>
    <${Table} label=${`Files ${KINDS[kind]}`} heads=${["document", "hash", "reason"]} rows=${blobs[kind].map(row)} />
    ${blobs[`${kind}_count`] > blobs[kind].length && html`<p class="faint">These are the first ${blobs[kind].length}.</p>`}</section>`);
}
