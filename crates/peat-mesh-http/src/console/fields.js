// Inputs for the values of a document. Each keeps the type and the spelling of its value.
import { html, useLayoutEffect, useRef, useState } from "./preact.js";
import { parse } from "./api.js";
import { useNewest } from "./hooks.js";
import { Action } from "./parts.js";
import { Attachment, Upload } from "./attachment.js";
import { WorldMap, around } from "./map.js";
import { Value, isSame, kindOf, position, replaced } from "./values.js";

/** Most members of a list or an object that get an input at first. */
const INPUTS_COUNT_MAX = 100;

/** Returns a time as the clock of this device shows it, such as `2026-12-31T13:00:00`. */
const localTime = at => new Date(new Date(at) - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/** The kinds of fields that people can add, with their titles and first values. */
const NEW_FIELDS = {
  text: ["Text", () => ""],
  number: ["Number", () => 0],
  boolean: ["Yes or no", () => false],
  date: ["Date", () => localTime(Date.now()).slice(0, 10)],
  $timestamp: ["Date and time", () => ({ $timestamp: new Date(localTime(Date.now())).toJSON() })],
  position: ["Position", () => ({ lat: 0, lon: 0 })],
  file: ["Photo or file"],
};

/** Returns the kind of input for a field of a schema. */
function schemaKind({ types, format, fields }) {
  if (fields.some(({ name }) => name === "$blob")) return "file";
  const kinds = { number: "number", integer: "number", string: { date: "date", "date-time": "$timestamp" }[format] ?? "text", boolean: "boolean", object: "object", array: "list" };
  return Object.entries(kinds).find(([type]) => types.includes(type))?.[1] ?? (fields.length ? "object" : "text");
}

/** Returns the value with which a field of a schema begins. An object has its required fields, or all if none is. */
function firstValue(field) {
  const kind = schemaKind(field);
  const inner = field.fields.filter(({ required }) => required || !field.fields.some(other => other.required));
  const empty = () => kind === "list" ? [] : NEW_FIELDS[kind]?.[1]?.() ?? Object.fromEntries(inner.map(member => [member.name, firstValue(member)]));
  return field.default ?? field.options.find(option => option !== null) ?? empty();
}

/** Addresses of uploaded files in this browser, by their reference. */
const unsaved = new WeakMap();

const withPreview = change => (reference, file) => {
  unsaved.set(reference, URL.createObjectURL(file));
  change(reference);
};

/** An input that keeps incomplete text, which the browser does not submit. `change` returns the next value of `shown`. */
function Typed({ label, shown, change, ...attributes }) {
  const input = useRef();
  const sent = useRef();
  useLayoutEffect(() => {
    if (shown !== sent.current) input.current.value = shown;
    sent.current = undefined;
  }, [shown]);
  const edit = ({ target }) => {
    // Not earlier: a stored value that the input cannot show must not block edits of other fields.
    target.required = true;
    if (target.validity.valid) sent.current = change(target.value);
  };
  return html`<input ref=${input} aria-label=${label} ...${attributes} onInput=${edit} />`;
}

function NumberInput({ value, change, ...attributes }) {
  const edit = text => {
    const number = /^-?[1-9]\d*$/.test(text) ? parse(text) : Number(text);
    change(number);
    return JSON.stringify(number);
  };
  return html`<${Typed} type="number" step="any" ...${attributes} shown=${JSON.stringify(value)} change=${edit} />`;
}

function TimeInput({ label, value, change, hasZone = true }) {
  const edit = text => {
    const full = text.padEnd(19, ":00");
    change(hasZone ? new Date(full).toJSON() : full);
    return hasZone ? localTime(full) : full;
  };
  return html`<${Typed} label=${label} type="datetime-local" step="1" max="9999-12-31T23:59:59" shown=${hasZone ? localTime(value) : value.slice(0, 19)} change=${edit} />`;
}

/** Shows a position on a map. With `change`, a tap on the map or the position of this device replaces it. */
export function Place({ label, value, change }) {
  const { lat, lon, steps } = position(value);
  const [first] = useState(() => lat || lon ? around(lat, lon) : undefined);
  const move = (...both) => change(both.reduce((value, degrees, index) => replaced(value, steps[index], Number(degrees.toFixed(6))), value));
  const newest = useNewest(move);
  const locate = async () => {
    const { coords } = await new Promise((resolve, reject) => navigator.geolocation.getCurrentPosition(resolve, reject, { enableHighAccuracy: true, timeout: 30_000 }));
    newest.current(coords.latitude, coords.longitude);
  };
  return html`<${WorldMap} label=${`Map of ${label}`} first=${first} follow=${{ lat, lon }} points=${[{ id: "", lat, lon }]} pick=${change && move} />
    ${change && html`<div class="bar">${isSecureContext && html`<${Action} run=${locate}>Use my position<//>`}<span class="faint">Tap the map to move the point.</span></div>`}`;
}

function PositionInput({ label, value, change, isInList }) {
  const { lat, lon, steps } = position(value);
  const axis = (name, degrees, max, steps) => html`<label><span class="faint">${name}</span>
    <${NumberInput} label=${`${label} ${name}`} min=${-max} max=${max} value=${degrees} change=${degrees => change(replaced(value, steps, degrees))} /></label>`;
  const hidden = [...steps.map(([name]) => name), value.type === "Point" && "type"];
  return html`${change ? html`<div class="pair">${axis("latitude", lat, 90, steps[0])}${axis("longitude", lon, 180, steps[1])}</div>` : html`<span><${Value} value=${value} /></span>`}
    ${!isInList && html`<${Place} label=${label} value=${value} change=${change} />`}
    <${Fields} label=${label} value=${value} change=${change} hidden=${hidden} isInList=${isInList} />`;
}

function ListInput({ label, value, change }) {
  const kind = value.length ? kindOf(value.at(-1)) : "text";
  const add = item => change([...value, item]);
  const next = () => kind !== "position" && NEW_FIELDS[kind] ? NEW_FIELDS[kind][1]() : value.at(-1);
  return html`<${Fields} label=${label} value=${value} change=${change} isInList />
    ${change && html`<div class="bar">${kind !== "file" && html`<button type="button" onClick=${() => add(next())}>Add to ${label}</button>`}
      ${(kind === "file" || !value.length) && html`<${Upload} add=${withPreview(add)}>Add a file to ${label}<//>`}</div>`}`;
}

/** Offers the values that a schema lists. A stored value that it does not list stays, until someone chooses another one. */
function Choice({ label, value, change, options }) {
  const title = option => typeof option === "string" ? option : JSON.stringify(option);
  const all = options.some(option => isSame(option, value)) ? options : [value, ...options];
  return html`<select aria-label=${label} value=${all.findIndex(option => isSame(option, value))} onChange=${event => change(all[event.target.value])}>
    ${all.map((option, index) => html`<option value=${index}>${title(option)}${all !== options && index === 0 && " (not in the schema)"}</option>`)}</select>`;
}

/** The input for a value. Without `change`, the value is only shown. `field` is what the schema says about it. */
function Editor({ label, value, change: report, isInList, field }) {
  // A text must not turn into a date while it is typed, nor a date into a text.
  const typed = useRef();
  const kind = typed.current?.value === value ? typed.current.kind : kindOf(value);
  const change = report && (value => {
    typed.current = { value, kind };
    report(value);
  });
  const own = { label, value, change, isInList };
  const tagged = { label, value: value?.[kind], change: inner => change({ [kind]: inner }) };
  const textInput = ({ value, change }) => html`<textarea class="text" aria-label=${label} rows=${Math.min(12, (value ?? "").split("\n").length)} value=${value ?? ""}
    onInput=${event => change(event.target.value)} />`;
  // Other kinds, such as a counter, would lose their type.
  const isChoice = field?.options.length > 1 && (typeof value !== "object" || value === null || field.options.some(option => isSame(option, value)));
  if (change && isChoice) return html`<${Choice} ...${own} options=${field.options} />`;
  switch (kind) {
    case "object": return html`<${Fields} ...${own} named=${field?.fields} />`;
    case "list": return html`<${ListInput} ...${own} />`;
    case "position": return html`<${PositionInput} ...${own} />`;
    case "file": return html`<${Attachment} file=${value} local=${unsaved.get(value)} isLarge />${change && html`<div class="bar"><${Upload} add=${withPreview(change)}>Replace ${label}<//></div>`}`;
  }
  switch (change && kind) {
    case "text": case "empty": return textInput(own);
    case "$text": return textInput(tagged);
    case "number": return html`<${NumberInput} label=${label} value=${value} change=${change} />`;
    case "$counter": return html`<${NumberInput} ...${tagged} step="1" />`;
    case "time": return html`<${TimeInput} ...${own} />`;
    case "time without zone": return html`<${TimeInput} ...${own} hasZone=${false} />`;
    case "$timestamp": return html`<${TimeInput} ...${tagged} />`;
    case "date": return html`<${Typed} label=${label} type="date" max="9999-12-31" shown=${value} change=${day => { change(day); return day; }} />`;
    case "boolean": return html`<input type="checkbox" aria-label=${label} checked=${value} onChange=${event => change(event.target.checked)} />`;
    default: return html`<span class="shown"><${Value} value=${value} /></span>`;
  }
}

/** The members of an object or a list, except the `hidden` ones. The `marked` ones are highlighted. `named` are the fields of its schema. */
export function Fields({ label, value, change, hidden = [], marked = [], named = [], isInList }) {
  const [limit, setLimit] = useState(INPUTS_COUNT_MAX);
  const members = Array.isArray(value) ? [...value.entries()] : Object.entries(value).filter(([name]) => !hidden.includes(name));
  const field = ([step, member]) => {
    const name = Array.isArray(value) ? step + 1 : step;
    const own = label ? `${label} ${name}` : name;
    const set = change && (member => change(replaced(value, [step], member)));
    return html`<div key=${step} class=${`field ${marked.includes(step) ? "new" : ""}`}><span>${name}</span>
      <div><${Editor} label=${own} value=${member} change=${set} isInList=${isInList} field=${named.find(field => field.name === step)} /></div>
      ${set && html`<button type="button" class="remove" title=${`Remove ${own}`} onClick=${() => set(undefined)}><span aria-hidden="true">×</span></button>`}</div>`;
  };
  return html`${members.slice(0, limit).map(field)}
    ${members.length > limit && html`<div><button type="button" onClick=${() => setLimit(limit + INPUTS_COUNT_MAX)}>Show more of ${members.length.toLocaleString()}</button></div>`}`;
}

/** Adds a field to a document. `examples` are other documents, whose fields are offered after those `named` in the schema. */
export function NewField({ value, change, examples = [], named = [] }) {
  const [typed, setTyped] = useState("");
  const [kind, setKind] = useState("text");
  const known = new Map(examples.flatMap(Object.entries));
  const fromSchema = named.filter(({ name }) => !Object.hasOwn(value, name)).sort((one, other) => other.required - one.required);
  const offered = [...known].filter(([name, example]) => !Object.hasOwn(value, name) && NEW_FIELDS[kindOf(example)] && !named.some(field => field.name === name));
  const button = (name, kind, title, example, field) => {
    const add = member => {
      change({ ...value, [name]: member });
      setTyped("");
    };
    const first = () => field ? firstValue(field) : position(example)?.steps.reduce((place, steps) => replaced(place, steps, 0), example) ?? NEW_FIELDS[kind][1]();
    const disabled = !name || Object.hasOwn(value, name);
    return kind === "file" ? html`<${Upload} key=${title} disabled=${disabled} add=${withPreview(add)}>${title}<//>`
      : html`<button key=${title} type="button" disabled=${disabled} onClick=${() => add(first())}>${title}</button>`;
  };
  const schemaButton = field => {
    const [example, kind] = [known.get(field.name), schemaKind(field)];
    const title = `+ ${field.name}${field.required ? " (required)" : ""}`;
    // Other documents show what an object without named fields is.
    const isVague = (kind === "object" || !field.types.length) && !field.fields.length && !field.options.length;
    return isVague && NEW_FIELDS[kindOf(example)] ? button(field.name, kindOf(example), title, example) : button(field.name, kind, title, undefined, field);
  };
  return html`${offered.length + fromSchema.length > 0 && html`<div class="hints">${fromSchema.slice(0, INPUTS_COUNT_MAX).map(schemaButton)}${offered.slice(0, INPUTS_COUNT_MAX).map(([name, example]) => button(name, kindOf(example), `+ ${name}`, example))}</div>`}
    <div class="bar"><input aria-label="New field" placeholder="New field" size="12" autocapitalize="off" value=${typed} onInput=${event => setTyped(event.target.value)} />
      <select aria-label="Field type" value=${kind} onChange=${event => setKind(event.target.value)}>${Object.entries(NEW_FIELDS).map(([kind, [title]]) => html`<option value=${kind}>${title}</option>`)}</select>
      ${button(typed.trim(), kind, "Add field")}</div>`;
}
