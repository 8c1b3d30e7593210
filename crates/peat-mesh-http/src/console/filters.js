// What the list of a fleet shows. That is part of its address, so a link or a reload shows the same.
// @ts-check
import { html, useEffect, useState } from "./preact.js";
import { query } from "./api.js";
import { Select } from "./parts.js";
import { STATES, stateName, warningName } from "./states.js";

/**
 * @typedef {import("./states.js").Listing} Listing
 * @typedef {{ search?: string, state?: string, group?: string, warning?: string, order?: string, page?: string, columns?: string }} View
 */

/** Pause in typing after which the search starts, in milliseconds. */
const TYPING_MS = 200;

/** @param {View} view */
export const fleetLink = view => `#/fleet${query(view)}`;

/** @returns {View} */
export const readView = () => Object.fromEntries(new URLSearchParams(location.hash.split("?").slice(1).join("?")));

/**
 * Returns the request for the devices of a view.
 * @param {View} view @param {{ offset?: number, limit?: number }} [part]
 */
export const fleetPath = ({ search, state, group, warning, order }, part) =>
  `/fleet${query({ search, hosts: search && true, state, group, attention: warning, order, natural: true, ...part })}`;

/**
 * Returns the options of a filter. A value from the address stays among them, also if no device has it any more.
 * @param {Record<string, number>} counts @param {string | undefined} chosen @param {(name: string) => string} title
 */
function options(counts, chosen, title) {
  const known = Object.entries(counts).map(([name, number]) => [name, `${title(name)} (${number.toLocaleString()})`]);
  return chosen && !Object.hasOwn(counts, chosen) ? [...known, [chosen, title(chosen)]] : known;
}

/** @param {{ view: View, fleet?: Listing }} properties */
export function Filters({ view, fleet }) {
  const [text, setText] = useState(view.search ?? "");
  // The back button and links change the address, too.
  useEffect(() => setText(text => text.trim() === (view.search ?? "") ? text : view.search ?? ""), [view.search]);
  useEffect(() => {
    if (text.trim() === (readView().search ?? "")) return undefined;
    // Each letter would otherwise be a step of the back button.
    const timer = setTimeout(() => location.replace(fleetLink({ ...readView(), search: text.trim(), page: undefined })), TYPING_MS);
    return () => clearTimeout(timer);
  }, [text]);
  /** @type {(name: keyof View, label: string, all: string, choices: string[][]) => unknown} */
  const filter = (name, label, all, choices) => html`<${Select} label=${label} options=${[["", all], ...choices]} value=${view[name] ?? ""}
    set=${(/** @type {string} */ value) => { location.hash = fleetLink({ ...readView(), [name]: value, page: undefined }); }} />`;
  const states = Object.fromEntries(Object.keys(STATES).map(state => [state, fleet?.states[state] ?? 0]));
  /** @type {Record<string, number>} */
  const warnings = { any: fleet?.need_attention ?? 0, ...fleet?.attention };
  // A name finds the devices that have it in either field.
  for (const [name, number] of Object.entries(fleet?.notices ?? {})) warnings[name] = (warnings[name] ?? 0) + number;
  return html`<div class="filters" role="search">
    <input type="search" aria-label="Find a device" placeholder="Name, host name, address, version or key" spellcheck=${false} autocapitalize="off" autocomplete="off"
      value=${text} onInput=${(/** @type {{ target: HTMLInputElement }} */ event) => setText(event.target.value)} />
    ${filter("state", "State", "All states", options(states, view.state, stateName))}
    ${filter("group", "Group", "All groups", options(fleet?.groups ?? {}, view.group, name => name))}
    ${filter("warning", "Warning", "With or without warnings", options(warnings, view.warning, name => name === "any" ? "needs attention" : warningName(name)))}</div>`;
}
