// The list of collections, beside one collection or one document.
import { html, useState } from "./preact.js";
import { call, documentLink } from "./api.js";
import { useLoaded, usePoll } from "./hooks.js";
import { Command, Problem } from "./parts.js";
import { useSession } from "./session.js";
import { Collection } from "./collection.js";
import { Document } from "./document.js";
import { CollectionSettings } from "./settings.js";

/** Keeps the search while one of its documents is open. */
function Opened({ collection, id }) {
  const { canRead } = useSession();
  const [text, search] = useState("");
  const [settings, , again] = useLoaded(() => canRead(collection) ? call("GET", `/collections/${encodeURIComponent(collection)}`) : undefined, []);
  return id === undefined ? html`<${Collection} collection=${collection} settings=${settings} configured=${again} text=${text} search=${search} />`
    : html`<${Document} key=${id} collection=${collection} id=${id} settings=${settings} />`;
}

export function Documents({ path: [collection, id] }) {
  const { writes } = useSession();
  const [found, error, again] = usePoll("/documents", 3000);
  const counts = new Map(found?.collections.map(one => [one.collection, one.count]));
  // The node lists neither empty collections, nor those that a person can only write to.
  const names = [...new Set([...counts.keys(), ...writes.filter(name => !name.includes("*"))])].sort();
  const canCreate = writes.some(name => name.includes("*"));
  const open = name => {
    location.hash = documentLink(name);
    again();
  };
  return html`<div class="columns"><nav aria-label="Collections">
      ${names.map(name => html`<a key=${name} href=${documentLink(name)} aria-current=${name === collection ? "page" : undefined}>${name} <span class="faint">${counts.get(name)?.toLocaleString()}</span></a>`)}
      ${canCreate && collection && html`<a href="#/documents">+ New collection</a>`}
    </nav><div><${Problem} error=${error} />
    ${collection ? html`<${Opened} key=${collection} collection=${collection} id=${id} />`
      : html`<h1>Documents</h1><p>${found && (names.length ? "Choose a collection." : "There are no documents yet.")}</p>
        ${canCreate && html`<${CollectionSettings} done=${open} />`}<${Command} path="/documents" />`}
    </div></div>`;
}
