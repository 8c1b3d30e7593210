// The files of all documents, and for admins the blobs on this node.
import { html, useState } from "./preact.js";
import { apiUrl, call, documentLink, query } from "./api.js";
import { useLoaded, usePages } from "./hooks.js";
import { Action, Command, Problem, Table, count, size } from "./parts.js";
import { usePrefix } from "./prefix.js";
import { useSession } from "./session.js";
import { Attachment, Upload } from "./attachment.js";

const PAGE_COUNT = 100;

function Blobs({ names }) {
  const { items, page, error, more, again } = usePages(`/blobs?limit=${PAGE_COUNT}`, "blobs");
  const row = blob => html`<tr key=${blob.hash}><td><a href=${apiUrl(`/blobs/${blob.hash}`)} download=${names.get(blob.hash) ?? blob.hash}><code>${blob.hash.slice(0, 16)}…</code></a></td>
    <td>${names.get(blob.hash)}</td><td>${size(blob.size)}</td>
    <td><${Action} class="danger" ask="Delete this file from this node?" run=${async () => { await call("DELETE", `/blobs/${blob.hash}`); again(); }}>Delete<//></td></tr>`;
  return html`<section><h2>${page ? count(page.count, "file") : "Files"} on this node's disk</h2><${Problem} error=${error} />
    <${Table} label="Stored files" heads=${["hash", "name", "size", ""]} rows=${items.map(row)} />
    ${more && html`<p><${Action} run=${more}>Show more<//></p>`}<${Command} path="/blobs" /></section>`;
}

export function Files() {
  const { isAdmin, writes } = useSession();
  const [name, setName] = useState("");
  const [collection, setCollection] = useState(writes.includes("files") ? "files" : writes[0]?.replaceAll("*", "files"));
  const [added, setAdded] = useState();
  const [rights, rightsError] = useLoaded(() => collection?.trim() && call("GET", `/rights/${encodeURIComponent(collection.trim())}`), [collection]);
  const [prefix, prefixInput] = usePrefix(collection?.trim() ?? "", rights?.write_prefixes);
  const path = `/attachments${query({ name: name.trim(), limit: PAGE_COUNT })}`;
  const { items, page, error, more, again } = usePages(path, "attachments");
  // Only a document gives a file a name, keeps it, and brings it to other nodes.
  const add = async file => {
    setAdded({ name: file.name, ...await call("POST", `/documents/${encodeURIComponent(collection.trim())}${query({ prefix })}`, { file }) });
    again();
  };
  const sorted = items.toSorted((a, b) => (a.name ?? "").localeCompare(b.name ?? "", undefined, { numeric: true }));
  return html`<div class="bar"><h1>Files</h1>
      ${writes.length > 0 && html`<${Upload} multiple disabled=${!rights?.write || Boolean(rightsError)} add=${add}>Add files<//>
        <label>to the collection <input size="10" autocapitalize="off" value=${collection} onInput=${event => setCollection(event.target.value)} /></label>${prefixInput}`}</div>
    ${added && html`<p role="status">${added.name} is stored in <a href=${documentLink(added.collection, added.id)}>a new document</a>.</p>`}
    <div class="search"><input type="search" aria-label="Name of a file" placeholder="Name of a file" value=${name} onInput=${event => setName(event.target.value)} /></div>
    <${Problem} error=${error ?? rightsError} />
    <ul class="gallery">${sorted.map(file => html`<li key=${`${file.hash}/${file.collection}/${file.id}`}><${Attachment} file=${{ ...file, $blob: file.hash }} isLarge />
      <a class="faint" href=${documentLink(file.collection, file.id)}>${file.collection}/${file.id}</a></li>`)}</ul>
    ${page && !items.length && html`<p class="faint">No document has ${name ? "such a" : "a"} file.</p>`}
    ${more && html`<p><${Action} run=${more}>Show more<//></p>`}<${Command} path=${path} />
    ${isAdmin && html`<${Blobs} key=${added?.id} names=${new Map(items.map(file => [file.hash, file.name]))} />`}`;
}
