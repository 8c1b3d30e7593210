// A table that can have thousands of rows, and shows the first ones that match a search.
// @ts-check
import { html, useState } from "./preact.js";
import { Finder, Table } from "./parts.js";

/** Few enough rows that the forms below them stay within reach. */
const PAGE_COUNT = 10;
/** Shorter texts would find keys by chance. */
const KEY_DIGITS_MIN = 6;

/**
 * `search` is the label of the search, which finds names and keys.
 * @template {{ name: string, key: string }} Device
 * @param {{ label: string, search: string, heads: string[], devices: Device[], row: (device: Device) => unknown }} properties
 */
export function PagedDevices({ label, search, heads, devices, row }) {
  const [{ text, limit }, setView] = useState({ text: "", limit: PAGE_COUNT });
  const wanted = text.trim().toLowerCase();
  const matches = devices.filter(({ name, key }) => name.toLowerCase().includes(wanted) || (wanted.length >= KEY_DIGITS_MIN && key.startsWith(wanted)));
  const shown = matches.slice(0, limit);
  const find = (/** @type {string} */ text) => setView({ text, limit: PAGE_COUNT });
  return html`${(devices.length > PAGE_COUNT || text !== "") && html`<${Finder} label=${search} placeholder="Name or key" text=${text} set=${find} shown=${shown.length} matches=${matches.length} />`}
    <${Table} label=${label} heads=${heads} rows=${shown.map(row)} />
    ${shown.length < matches.length && html`<p><button onClick=${() => setView({ text, limit: limit + PAGE_COUNT })}>Show more</button></p>`}`;
}
