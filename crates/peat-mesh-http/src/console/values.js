// What a value of a document means to people: a time, a position, a file. And how it is shown.
import { html } from "./preact.js";
import { moment } from "./parts.js";
import { Attachment } from "./attachment.js";

/** Most members of a list or an object that are shown in a line. */
const MEMBERS_COUNT_MAX = 8;

export const isObject = value => typeof value === "object" && value !== null && !Array.isArray(value) && !JSON.isRawJSON?.(value);
export const isSame = (one, other) => JSON.stringify(one) === JSON.stringify(other);
export const changedFields = (one, other) => Object.keys({ ...one, ...other }).filter(name => !isSame(one[name], other[name]));

/** Returns the value after these steps, which are names and indexes. */
export const at = (value, steps) => steps.reduce((value, step) => value?.[step], value);

/** Returns a copy that has another value after these steps. `undefined` removes the value. */
export function replaced(whole, [step, ...rest], value) {
  if (step === undefined) return value;
  const inner = replaced(whole[step], rest, value);
  if (Array.isArray(whole)) return inner === undefined ? whole.toSpliced(step, 1) : whole.toSpliced(step, 1, inner);
  return Object.fromEntries(Object.entries({ ...whole, [step]: inner }).filter(([, member]) => member !== undefined));
}

/** Returns steps as a filter names them, such as `doc.stops[0]["zip code"]`. */
export const pathOf = steps => "doc" + steps.map(step => /^[A-Za-z_]\w*$/.test(step) ? `.${step}` : `[${JSON.stringify(step)}]`).join("");

/** Returns `lat` and `lon` of a position in any spelling that filters know, and the `steps` to both. */
export function position(value) {
  if (!isObject(value)) return undefined;
  const named = (...names) => [names.find(name => name in value)];
  const steps = Array.isArray(value.coordinates) ? [["coordinates", 1], ["coordinates", 0]] : [named("lat", "latitude"), named("lon", "lng", "longitude")];
  const [lat, lon] = steps.map(steps => at(value, steps));
  return typeof lat === "number" && typeof lon === "number" && Math.abs(lat) <= 90 && Math.abs(lon) <= 180 ? { lat, lon, steps } : undefined;
}

// Inputs for dates do not take all years. A text with another one is more likely a code.
const isDay = text => /^[12]\d{3}-\d\d-\d\d$/.test(text) && new Date(text).toJSON()?.startsWith(text);
const isTime = text => /^.{10}T\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/.test(text) && isDay(text.slice(0, 10)) && !Number.isNaN(Date.parse(text));

export function kindOf(value) {
  if (typeof value === "string") return isDay(value) ? "date" : isTime(value) ? "time" : isTime(`${value}Z`) ? "time without zone" : "text";
  if (typeof value === "boolean") return "boolean";
  if (value === null || value === undefined) return "empty";
  if (Array.isArray(value)) return "list";
  if (!isObject(value)) return "number";
  if (typeof value.$blob === "string" && /^[0-9a-f]{64}$/i.test(value.$blob)) return "file";
  const names = Object.keys(value);
  if (names.length === 1 && ["$timestamp", "$text", "$counter", "$bytes"].includes(names[0])) return names[0];
  return position(value) ? "position" : "object";
}

const degrees = (value, signs) => `${Math.abs(value).toFixed(4)}° ${signs[value < 0 ? 1 : 0]}`;

/** Shows a value in one line. */
export function Value({ value }) {
  const some = (members, show) => [members.slice(0, MEMBERS_COUNT_MAX).map((member, index) => [index ? ", " : "", show(member)]), members.length > MEMBERS_COUNT_MAX && ", …"];
  const kind = kindOf(value);
  switch (kind) {
    case "text": return value;
    case "empty": return value === null ? "–" : null;
    case "boolean": return value ? "yes" : "no";
    case "number": return JSON.stringify(value);
    case "date": return html`<time title=${value}>${new Date(value).toLocaleDateString(undefined, { dateStyle: "medium", timeZone: "UTC" })}</time>`;
    case "time": return html`<time title=${value}>${moment(value)}</time>`;
    case "time without zone": return html`<time title=${value}>${moment(`${value}Z`, "UTC")}</time>`;
    case "file": return html`<${Attachment} file=${value} />`;
    case "position": return `${degrees(position(value).lat, "NS")}, ${degrees(position(value).lon, "EW")}`;
    case "list": return some(value, item => html`<${Value} value=${item} />`);
    case "object": return some(Object.entries(value), ([name, member]) => html`<span class="faint">${name}: </span><${Value} value=${member} />`);
    default: return html`<${Value} value=${value[kind]} />`;
  }
}
