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

/** The media types with which the API answers the console. */
const TYPES = /^(application\/(json|octet-stream)|image\/svg|text\/csv)/;
/** The last bytes of a complete export. */
const END_MARK = "#peat-mesh-end";

/** Returns the address of a path of the node, which a proxy can serve under a sub-path. */
export const nodeUrl = path => new URL("..", import.meta.url).href + path.slice(1);
export const apiUrl = path => nodeUrl(path.startsWith("/metrics") ? path : "/api/v1" + path);

/** Returns the failure for a response. That of a proxy gets the status 0, because its 404 or 401 says nothing about the node. */
export function failureOf(status, json) {
  if (typeof json?.error === "string" && json.status === status && !("path" in json)) return new Failure(status, json.error, json);
  if (status === 413) return new Failure(status, "A proxy refused the request as too large. Ask an admin to raise its limit.");
  return new Failure(0, `This node is unavailable: a proxy or another server answered with status ${status}.`);
}

function cutOff() {
  throw new Failure(0, "The node's response was cut off. Try again.");
}

/** Returns the response if it is the node's, and no refusal. */
async function send(path, options) {
  const response = await fetch(apiUrl(path), options).catch(() => { throw new Failure(0, "This node is not responding. Is it running?"); });
  const types = path === "/metrics" ? /^(text\/plain|application\/openmetrics)/ : TYPES;
  if (response.status === 204 || response.ok && types.test(response.headers.get("content-type"))) return response;
  const json = await response.clone().json().catch(() => undefined);
  // Some routes report a state with an error status, such as /ready.
  if (json?.node_id && !json.error) return response;
  const failure = failureOf(response.status, json);
  if (failure.status === 401 && !path.startsWith("/login") && path !== "/metrics") dispatchEvent(new Event(LOGIN_ENDED));
  throw failure;
}

/** Sends a request, and returns the text of the response. */
export async function text(method, path, body, headers = {}, signal) {
  const options = { method, signal, headers: { ...headers } };
  if (body !== undefined) {
    options.headers["content-type"] ??= "application/json";
    options.body = typeof body === "string" || body instanceof Blob ? body : JSON.stringify(body);
  }
  const response = await send(path, options);
  const content = await response.text().catch(cutOff);
  // Compressed JSON has no length that the browser could check.
  if (response.headers.get("content-type")?.startsWith("application/json") && !response.headers.has("content-length")) {
    try { JSON.parse(content); } catch { cutOff(); }
  }
  return content;
}

/** Returns an export if it is complete. Behind a proxy, the browser alone can take a part for the whole. */
export async function exported(path) {
  const response = await send(path, { headers: { "peat-end": "mark" } });
  const file = await response.blob().catch(cutOff);
  if (await file.slice(-END_MARK.length).text() === END_MARK) return file.slice(0, -END_MARK.length, file.type);
  return response.headers.has("peat-end") ? cutOff() : file;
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
