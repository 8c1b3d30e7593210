// Requests to the node. The console uses only the public HTTP API.

/** The event of the window after the node has refused the cookie. */
export const LOGIN_ENDED = "peat-login-ended";

/** A failed request. `message` is a sentence for people, and `body` the JSON of the response. */
export class Failure extends Error {
  constructor(status, message, body) {
    super(message);
    this.status = status;
    this.body = body;
  }
}

/** Sends a request, and returns the text of the response. */
export async function text(method, path, body, headers = {}, signal) {
  const options = { method, signal, headers: { ...headers } };
  if (body !== undefined) {
    options.headers["content-type"] ??= "application/json";
    options.body = typeof body === "string" || body instanceof Blob ? body : JSON.stringify(body);
  }
  let response, content;
  try {
    response = await fetch(path.startsWith("/metrics") ? path : "/api/v1" + path, options);
    content = await response.text();
  } catch {
    throw new Failure(0, "This node does not answer. Is it running?");
  }
  if (response.ok) return content;
  if (response.status === 401 && !path.startsWith("/login") && path !== "/metrics") dispatchEvent(new Event(LOGIN_ENDED));
  let json = {};
  try { json = JSON.parse(content); } catch { /* The status is all there is. */ }
  // Some routes report a state with an error status, such as /ready.
  if (!json.error && Object.keys(json).length) return content;
  throw new Failure(response.status, json.error ?? `The node answered with status ${response.status}.`, json);
}

/** Parses JSON. Integers that a number cannot hold keep their digits, where the browser can do that. */
export function parse(json) {
  const exact = (_, value, { source }) => typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(source) ? JSON.rawJSON(source) : value;
  return JSON.parse(json, JSON.rawJSON && /[^.\d]\d{16}|^\d{16}/.test(json) ? exact : undefined);
}

export const call = async (...request) => parse((await text(...request)) || "null");

/** Returns a query with all parameters that have a value. */
export function query(parameters) {
  const set = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== "" && value !== null);
  return set.length ? "?" + new URLSearchParams(set) : "";
}

export const documentPath = (collection, id) => `/documents/${encodeURIComponent(collection)}/${encodeURIComponent(id)}`;

/** Returns the address of a collection or a document in the console. */
export const documentLink = (...names) => `#/documents/${names.map(encodeURIComponent).join("/")}`;

/** Returns the raw text of a document in a response. A parsed document would lose digits of large numbers. */
export function rawDocument(response) {
  const begin = response.indexOf('"document":') + '"document":'.length;
  return response.slice(begin, response.lastIndexOf("}"));
}

/** Indents JSON text, and leaves numbers and strings as they are. */
export function indent(json) {
  let result = "", level = 0;
  const line = () => "\n" + "  ".repeat(level);
  for (const [token] of json.matchAll(/"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s"{}[\],:]+/g)) {
    if (token === "{" || token === "[") {
      level += 1;
      result += token + line();
    } else if (token === "}" || token === "]") {
      level -= 1;
      result = /[{[]\s*$/.test(result) ? result.trimEnd() + token : result + line() + token;
    } else if (token === ",") {
      result += token + line();
    } else {
      result += token === ":" ? ": " : token;
    }
  }
  return result;
}
