// The values that the changes in a history have replaced.
// @ts-check
import { html, useState } from "./preact.js";
import { call, query } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Value, isObject, isSame } from "./values.js";

/** A change names at most this many fields, so one with as many can have written any field. */
const FIELDS_COUNT_MAX = 32;

/** @typedef {{ version: string, action: string, fields: string[] }} Change */
/** @typedef {{ field: string, before: unknown, after: unknown }} Replacement */

/**
 * Returns the value at a path such as `.address.zip`. Names can have dots, too.
 * @param {unknown} value
 * @param {string} path
 * @returns {unknown}
 */
function valueAt(value, path) {
  if (!path) return value;
  const members = isObject(value) ? Object.entries(/** @type {object} */ (value)) : [];
  const found = members.filter(([name]) => `${path}.`.startsWith(`.${name}.`)).map(([name, member]) => valueAt(member, path.slice(name.length + 1)));
  return found.find(member => member !== undefined);
}

/**
 * Returns the newest of the earlier changes that has written a field. The one just before can be concurrent, and lack that write.
 * @param {Change[]} earlier
 * @param {string} field
 */
function lastWriter(earlier, field) {
  /** @param {string} other */
  const overlaps = other => `${field}.`.startsWith(`${other}.`) || other.startsWith(`${field}.`);
  return earlier.find(({ action, fields }) => action === "delete" || fields.length >= FIELDS_COUNT_MAX || fields.some(overlaps));
}

/**
 * Returns what each change has replaced, by its version. Reads one version at a time, because each read loads the history.
 * @param {string} path
 * @param {Change[]} changes The newest first.
 * @param {boolean} isComplete Whether the first change is among them.
 */
export function useReplacements(path, changes, isComplete) {
  const [found, setFound] = useState(/** @type {Map<string, Replacement[]>} */ (new Map()));
  const [versions] = useState(/** @type {Map<string, unknown>} */ (new Map()));
  useLoaded(async (/** @type {AbortSignal} */ signal) => {
    /** @type {(change: Change, field: string) => Promise<unknown>} */
    const read = async ({ version, action }, field) => {
      if (action === "delete") return undefined;
      if (!versions.has(version)) versions.set(version, (await call("GET", path + query({ version }), undefined, {}, signal)).document);
      return valueAt(versions.get(version), field.slice("doc".length));
    };
    /** @type {Map<string, Replacement[]>} */
    const all = new Map();
    for (const [index, change] of changes.entries()) {
      const earlier = changes.slice(index + 1);
      /** @type {Replacement[]} */
      const replacements = [];
      for (const field of change.fields) {
        const writer = lastWriter(earlier, field) ?? (isComplete ? undefined : earlier.at(-1));
        const before = writer && await read(writer, field);
        const after = before === undefined ? undefined : await read(change, field);
        if (!isSame(before, after)) replacements.push({ field: field.slice("doc.".length), before, after });
      }
      all.set(change.version, replacements);
    }
    if (!signal.aborted) setFound(all);
  }, [path, changes.map(({ version }) => version).join(), isComplete]);
  return found;
}

/** @param {{ replacements?: Replacement[] }} properties */
export const Replacements = ({ replacements = [] }) => replacements.map(({ field, before, after }) => html`<div class="replaced" key=${field}>
  <span class="faint">${field}: </span><del><${Value} value=${before} /></del>${" → "}${after === undefined ? "removed" : html`<ins><${Value} value=${after} /></ins>`}</div>`);
