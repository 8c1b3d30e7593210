// How full the memory and the disk of this node are, and what fills them.
// @ts-check
import { html } from "./preact.js";
import { documentLink } from "./api.js";
import { usePoll } from "./hooks.js";
import { Meter, Problem, Table, size, span } from "./parts.js";

/** @typedef {{ name: string, unit: string, bytes: number, droppable_bytes: number, bytes_max: number, full_in_secs: number | null, warning: string | null }} Resource */
/** @typedef {{ name: string, documents: number, bytes: number }} Collection */

const YEAR_SECS = 365 * 86_400;

/** Shows the warnings, above each view. */
export function SpaceWarnings() {
  /** @type {Resource[]} */
  const resources = usePoll("/space", 10_000)[0]?.resources ?? [];
  return resources.filter(one => one.warning).map(one =>
    html`<p key=${one.name} class="notice"><a href="#/node">Running out of space</a>: ${one.warning}.</p>`);
}

/** Says how much of a resource is in use, in its own unit. @param {Resource} one */
export function amounts(one) {
  if (one.unit !== "bytes") return `${one.bytes.toLocaleString()} of ${one.bytes_max.toLocaleString()}`;
  const droppable = one.droppable_bytes > 0 ? `, of which ${size(one.droppable_bytes)} can be dropped` : "";
  return `${size(one.bytes)} of ${size(one.bytes_max)}${droppable}`;
}

/** @param {Resource} one */
const resourceRow = one => html`<tr key=${one.name} class=${one.warning ? "behind" : ""}><td>${one.name}</td>
  <td><${Meter} label=${`Used ${one.name}`} used=${one} /> ${amounts(one)}</td>
  <td>${one.full_in_secs === null ? "no lasting growth measured" : one.full_in_secs > YEAR_SECS ? "over a year" : span(one.full_in_secs)}</td></tr>`;

/** @param {Collection} one */
const collectionRow = one => html`<tr key=${one.name}><td><a href=${documentLink(one.name)}>${one.name}</a></td>
  <td>${one.documents.toLocaleString()}</td><td>${size(one.bytes)}</td></tr>`;

export function Space() {
  const [space, error] = usePoll("/space", 5000);
  return html`<section><h2>Space</h2><${Problem} error=${error} />
    <${Table} label="Memory and disk" heads=${["resource", "used", "full in"]} rows=${space?.resources.map(resourceRow)} />
    <${Table} label="Sizes of the collections" heads=${["collection", "documents", "size"]} rows=${space?.collections.map(collectionRow)} /></section>`;
}
