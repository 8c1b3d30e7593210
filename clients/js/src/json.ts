// JSON values and merge patches (RFC 7386).

export type Json = Record<string, unknown>;

export const isObject = (value: unknown): value is Json => typeof value === 'object' && value !== null && !Array.isArray(value);

/** Returns whether a value has fields that merge. Objects such as `{$blob}` and `{$text}` are single values. */
export const hasFields = (value: unknown): value is Json =>
  isObject(value) && !['$blob', '$text', '$counter', '$timestamp', '$bytes'].some((tag) => tag in value);

/** Returns a field, and never an inherited one such as `constructor`. */
export const field = (object: unknown, name: string) => (isObject(object) && Object.hasOwn(object, name) ? object[name] : undefined);

export const bytesOf = (value: unknown) => new TextEncoder().encode(JSON.stringify(value)).length;

/**
 * Repairs what no node takes in a result of `JSON.stringify`. It replaces each half of a surrogate pair; only such halves are escaped.
 * And it marks a whole number beyond 64 bits as a float, because JavaScript writes 1e20 out as an integer.
 */
export function wellFormed(text: string): string {
  const asFloat = (token: string) => (/^-?\d+$/.test(token) && (+token >= 2 ** 64 || +token <= -(2 ** 63)) ? `${token}.0` : token);
  const whole = text.replace(/\\\\|\\ud[89a-f]../g, (escape) => (escape.length > 2 ? '\ufffd' : escape));
  if (!/[:,[]-?\d{19}/.test(whole)) return whole;
  let isInString = false;
  return whole.replace(/\\.|"|-?\d[\d.e+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    return isInString ? token : asFloat(token);
  });
}

export function same(one: unknown, other: unknown): boolean {
  if (Array.isArray(one) && Array.isArray(other)) return one.length === other.length && one.every((item, at) => same(item, other[at]));
  if (!isObject(one) || !isObject(other)) return one === other;
  return namesOf(one, other).every((name) => same(field(one, name), field(other, name)));
}

export const namesOf = (one: Json, other: Json) => Object.keys({ ...one, ...other });

/** Returns an object with only these fields. */
export const picked = (object: Json, names: string[]): Json => Object.fromEntries(Object.entries(object).filter(([name]) => names.includes(name)));

/** Returns an object in which these fields are those of `source`, or are missing as in `source`. */
export const overlaid = (object: Json, names: string[], source: Json): Json => ({
  ...Object.fromEntries(Object.entries(object).filter(([name]) => !names.includes(name))),
  ...picked(source, names),
});

/** Applies a patch. `merges` selects the values that merge; all others replace the old value. */
export function patched(document: unknown, patch: Json, merges = isObject): Json {
  return patchedByAll(document, [patch], merges);
}

/** Applies patches in their order, and copies the document only once. */
export function patchedByAll(document: unknown, patches: Json[], merges = isObject): Json {
  const fields = new Map(Object.entries(merges(document) ? document : {}));
  for (const [name, value] of patches.flatMap(Object.entries)) {
    if (value === null) fields.delete(name);
    else fields.set(name, merges(value) ? patched(fields.get(name), value, merges) : value);
  }
  return Object.fromEntries(fields);
}

/** Returns the patch from one document to another. */
export function difference(from: Json, to: Json): Json {
  const changes = namesOf(from, to).flatMap((name) => {
    const [old, now] = [field(from, name), field(to, name)];
    if (same(old, now)) return [];
    if (!isObject(old) || !isObject(now)) return [[name, now ?? null]];
    return [[name, { ...difference(old, now), ...(hasFields(now) ? {} : now) }]];
  });
  return Object.fromEntries(changes);
}

/** Returns whether a value has a list, text or counter, whose concurrent changes add up. */
export const accumulates = (value: unknown): boolean =>
  Array.isArray(value) || (isObject(value) && ('$text' in value || '$counter' in value || Object.values(value).some(accumulates)));

export const isHash = (value: unknown): value is string => typeof value === 'string' && /^[0-9a-f]{64}$/.test(value);

/** Returns the references to files in a value. */
export function referencesIn(value: unknown): { $blob: string; size?: unknown }[] {
  if (isHash(field(value, '$blob'))) return [value as { $blob: string }];
  return typeof value === 'object' && value ? Object.values(value).flatMap(referencesIn) : [];
}

/** Returns the hashes of the files that a value references. */
export const hashesIn = (value: unknown): string[] => referencesIn(value).map(({ $blob }) => $blob);
