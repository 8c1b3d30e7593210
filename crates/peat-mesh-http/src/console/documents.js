// The list of collections, beside one collection or one document.
import { html, useEffect, useState } from "./preact.js";
import { call, documentLink } from "./api.js";
import { useLoaded, usePoll } from "./hooks.js";
import { Command, Problem } from "./parts.js";
import { useSession } from "./session.js";
import { Collection } from "./collection.js";
import { Document } from "./document.js";
import { CollectionSettings } from "./settings.js";

/** A longer list of collections gets a search field. */
const SHORT_LIST_COUNT_MAX = 12;

/** Returns the search that a link such as `#/documents/orders?prefix=truck-7` asks for. */
function linkedSearch() {
  const prefix = new URLSearchParams(location.hash.split("?")[1]).get("prefix");
  return prefix ? `prefix == ${JSON.stringify(prefix)}` : "";
}

/** Keeps the search while one of its documents is open. */
function Opened({ collection, id }) {
  const { canRead } = useSession();
  const [text, search] = useState(linkedSearch());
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
  const [wanted, setWanted] = useState("");
  const isLong = names.length > SHORT_LIST_COUNT_MAX;
  const shown = names.filter(name => !isLong || name.toLowerCase().includes(wanted.trim().toLowerCase()));
  // The link can be far down in a long list.
  useEffect(() => { scrollTo(0, 0); }, [collection]);
  const open = name => {
    location.hash = documentLink(name);
    again();
  };
  return html`<div class=${`columns ${collection ? "opened" : "overview"}`}><nav aria-label="Collections">
      ${isLong && html`<input type="search" aria-label="Find a collection" placeholder="Find a collection" autocapitalize="off" spellcheck=${false} value=${wanted} onInput=${event => setWanted(event.target.value)} />`}
      ${isLong && !shown.length && html`<p class="faint">No collection matches this name.</p>`}
      ${shown.map(name => html`<a key=${name} href=${documentLink(name)} aria-current=${name === collection ? "page" : undefined}>${name} <span class="faint">${counts.get(name)?.toLocaleString()}</span></a>`)}
      ${canCreate && collection && html`<a href="#/documents">+ New collection</a>`}
    </nav><div><${Problem} error=${error} />
    ${collection && id === undefined && html`<a class="to-list" href="#/documents">← Collections</a>`}
    ${collection ? html`<${Opened} key=${collection} collection=${collection} id=${id} />`
      : html`<div class="intro"><h1>Documents</h1><p>${found && (names.length ? "Choose a collection." : "There are no documents yet.")}</p></div>
        ${canCreate && html`<${CollectionSettings} done=${open} />`}<${Command} path="/documents" />`}
    </div></div>`;
}
