// Components and functions that several views use.
import { html, useState } from "./preact.js";
import { apiUrl, text } from "./api.js";
import { useLoaded } from "./hooks.js";
import { useSession } from "./session.js";

export const time = at => new Date(at).toLocaleTimeString();
export const moment = (at, timeZone) => new Date(at).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium", timeZone });

/** Returns a time span such as "3 min". */
export function span(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  for (const [unit, length] of [["d", 86400], ["h", 3600], ["min", 60]]) {
    if (seconds >= 2 * length) return `${Math.floor(seconds / length)} ${unit}`;
  }
  return `${Math.round(seconds)} s`;
}

export function size(bytes) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let unit = 0;
  for (; bytes >= 1000 && unit < units.length - 1; unit += 1) bytes /= 1000;
  return `${unit && bytes < 100 ? bytes.toFixed(1) : Math.round(bytes)} ${units[unit]}`;
}

export const count = (number, noun) => `${number.toLocaleString()} ${noun}${number === 1 ? "" : "s"}`;

/** Returns who made a change, and where. */
export const author = ({ by, node }) => [by, node ?? "an unknown node"].filter(Boolean).join(" on ");

/** Returns the names in a text with commas or blanks. */
export const list = text => text.split(/[\s,;]+/).filter(Boolean);

/** Shows an error, if there is one. */
export const Problem = ({ error }) => error ? html`<p class="problem" role="alert">${error.message}</p>` : null;

/** Shows how full something is. `used` has `bytes` and `bytes_max`. */
export const Meter = ({ label, used }) => html`<meter aria-label=${label} value=${used.bytes} max=${used.bytes_max} high=${0.75 * used.bytes_max} />`;

const quoted = text => `'${text.replaceAll("'", `'"'"'`)}'`;

export function Copyable({ text, label }) {
  const [copied, setCopied] = useState(false);
  const copy = async event => {
    getSelection().selectAllChildren(event.target.previousSibling);
    // Browsers allow the clipboard only on HTTPS and on localhost. Elsewhere, the text stays selected.
    try { await navigator.clipboard.writeText(text); } catch { return; }
    setCopied(true);
    setTimeout(() => setCopied(false), 1500);
  };
  return html`<div class="command" role=${label && "group"} aria-label=${label}><code>${text}</code><button type="button" onClick=${copy}>${copied ? "Copied" : "Copy"}</button></div>`;
}

/** Shows a text for another device: as a QR code, and ready to copy. */
export function Secret({ label, text: secret }) {
  const [code, error] = useLoaded(async signal => ({ secret, svg: await text("POST", "/qr", { text: secret }, {}, signal) }), [secret]);
  return html`<div class="qr">${code?.secret === secret && html`<img alt=${`QR code: ${label}`} src=${`data:image/svg+xml,${encodeURIComponent(code.svg)}`} />`}<${Problem} error=${error} /></div>
    <${Copyable} label=${label} text=${secret} />`;
}

/** Shows admins the command that does the same. */
export function Command({ method = "GET", path, body, type = "application/json" }) {
  const { isAdmin, name } = useSession();
  if (!isAdmin) return null;
  const words = ["curl"];
  if (method !== "GET") words.push("-X", method);
  if (name) words.push("-H", '"authorization: Bearer $TOKEN"');
  words.push(quoted(apiUrl(path)));
  if (body !== undefined) words.push("-H", quoted(`content-type: ${type}`), "-d", quoted(typeof body === "string" ? body : JSON.stringify(body)));
  return html`<${Copyable} text=${words.join(" ")} />`;
}

export function useAction(run) {
  const [state, setState] = useState({});
  const start = async () => {
    setState({ busy: true });
    try {
      await run();
      setState({});
    } catch (error) {
      setState({ error });
    }
  };
  return { ...state, start };
}

/** A button that runs an asynchronous action, and shows its error. */
export function Action({ run, ask, disabled, children, ...attributes }) {
  const { busy, error, start } = useAction(run);
  return html`<button type="button" ...${attributes} disabled=${busy || disabled} onClick=${() => { if (!ask || confirm(ask)) start(); }}>${children}</button><${Problem} error=${error} />`;
}

/** A form that runs an asynchronous action, and shows its error. `submit` is the title of its button; without one, nothing can be sent. */
export function Form({ submit, run, discard, isSticky, isDangerous, children }) {
  const { busy, error, start } = useAction(run);
  return html`<form class="form" onSubmit=${event => { event.preventDefault(); if (submit) start(); }}>${children}
    ${submit && html`<div class=${`bar ${isSticky ? "sticky" : ""}`}><button class=${isDangerous ? "primary danger" : "primary"} disabled=${busy}>${submit}</button>
      ${discard && html`<button type="button" onClick=${discard}>Discard</button>`}<${Problem} error=${error} /></div>`}</form>`;
}

/** Returns the values of a form, a function that returns the attributes for the input of one, and a function that starts again. */
export function useDraft(first) {
  const [draft, setDraft] = useState(first);
  return [draft, name => ({ value: draft[name], set: value => setDraft(draft => ({ ...draft, [name]: value })) }), (values = first) => setDraft(values)];
}

export const Input = ({ label, set, ...attributes }) => html`<label><span>${label}</span>
  <input spellcheck=${false} autocomplete="off" autocapitalize="off" ...${attributes} onInput=${event => set(event.target.value)} /></label>`;

/** `options` are pairs of a value and its title. */
export const Select = ({ label, options, value, set }) => html`<label><span>${label}</span>
  <select aria-label=${label} value=${value} onChange=${event => set(event.target.value)}>${options.map(([value, title]) => html`<option key=${value} value=${value}>${title}</option>`)}</select></label>`;

/** The search in a long table, which has `shown` of `matches` rows. */
export const Finder = ({ label, placeholder, text, set, shown, matches }) => html`<div class="search">
    <input type="search" aria-label=${label} placeholder=${placeholder} value=${text} onInput=${event => set(event.target.value)} spellcheck=${false} autocapitalize="off" autocomplete="off" /></div>
  <p role="status" class="caption">${shown < matches ? `The first ${shown.toLocaleString()} of ${matches.toLocaleString()}` : text.trim() && `${matches.toLocaleString()} ${matches === 1 ? "match" : "matches"}`}</p>`;

/** The head of a column that sorts by `field`. An `order` is a field, with "-" for descending. */
export function SortHead({ title, field, order, sort }) {
  const direction = order === field ? "ascending" : order === "-" + field ? "descending" : undefined;
  return html`<th aria-sort=${direction ?? "none"}><button onClick=${() => sort(direction === "ascending" ? "-" + field : field)}>${title}${{ ascending: " ↑", descending: " ↓" }[direction]}</button></th>`;
}

/** A table, if there are rows. An empty head belongs to a column of buttons. */
export const Table = ({ label, heads, rows }) => rows?.length > 0 && html`<div class="scroll" tabindex="0" role="region" aria-label=${label}><table>
  <thead><tr>${heads.map(head => html`<th>${head || html`<span class="hidden">actions</span>`}</th>`)}</tr></thead><tbody>${rows}</tbody></table></div>`;
