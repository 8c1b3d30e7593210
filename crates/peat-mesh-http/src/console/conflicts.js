// Values that lost against concurrent edits: those of one document, and a list of all.
import { html, useEffect, useState } from "./preact.js";
import { call, documentLink, documentPath, query } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Action, Command, Problem, author, count, moment } from "./parts.js";
import { Fields } from "./fields.js";
import { Value, at, isObject, kindOf } from "./values.js";

/** Documents with conflicts after which the search waits for a click. */
const SHOWN_COUNT = 25;

/** Returns all steps that a text such as `.stops[0].city` can mean. Names can have dots, too. */
function stepsOf(value, text) {
  if (!text) return [[]];
  const members = Array.isArray(value) ? value.map((_, index) => [index, `[${index}]`]) : isObject(value) ? Object.keys(value).map(name => [name, `.${name}`]) : [];
  return members.filter(([, start]) => text.startsWith(start)).flatMap(([step, start]) => stepsOf(value[step], text.slice(start.length)).map(rest => [step, ...rest]));
}

/** A line would cut a long list, and hide the difference. */
const Choice = ({ value }) => ["list", "object"].includes(kindOf(value)) ? html`<${Fields} value=${value} isInList />` : html`<span class="shown"><${Value} value=${value} /></span>`;

/** The conflicts of a document. They are read again when `version` changes. */
export function DocumentConflicts({ collection, id, version, none }) {
  const path = documentPath(collection, id);
  const [found, error, again] = useLoaded(async () => {
    // The document first: if the conflicts are newer, a write fails.
    const stored = await call("GET", path);
    const [{ conflicts }, rights] = await Promise.all([call("GET", `${path}/conflicts`), call("GET", `/rights/${collection}${query({ id })}`)]);
    return { ...stored, conflicts, rights };
  }, [path, version]);
  if (!found) return html`<${Problem} error=${error} />`;
  const write = async (steps, ...values) => {
    const pointer = steps.map(step => `/${String(step).replaceAll("~", "~0").replaceAll("/", "~1")}`).join("");
    const operations = values.map((value, index) => ({ op: "patch", collection, id, patch: [{ op: "replace", path: pointer, value }], if_version: index ? undefined : found.version }));
    try {
      await call("POST", "/batch", { operations });
    } catch (error) {
      throw error.status === 412 ? new Error("The document has just changed. Choose again.") : error;
    } finally {
      again();
    }
  };
  const show = conflict => {
    const [steps, ambiguous] = stepsOf(found.document, conflict.field.slice("doc".length));
    const present = steps && !ambiguous ? at(found.document, steps) : undefined;
    const canChoose = present !== undefined && found.rights.write;
    // A write of the present value changes nothing. So "keep" writes the lost value and then the present one, in one commit.
    return html`<div class="conflict" key=${conflict.field + conflict.version}><b>${conflict.field.slice("doc.".length)}</b>
      ${present !== undefined && html`<div><span class="faint">Present value</span><${Choice} value=${present} />
        ${canChoose && html`<${Action} run=${() => write(steps, conflict.value, present)}>Keep this<//>`}</div>`}
      <div><span class="faint">Lost value, by ${author(conflict)}, ${moment(conflict.at)}</span><${Choice} value=${conflict.value} />
        ${canChoose && html`<${Action} run=${() => write(steps, conflict.value)}>Use this instead<//>`}</div></div>`;
  };
  return html`<${Problem} error=${error} />${found.conflicts.length ? found.conflicts.map(show) : html`<p class="faint">${none}</p>`}`;
}

/** Yields the pages of all collections, the small ones first. */
async function* pages() {
  const { collections } = await call("GET", "/documents");
  for (const { collection } of collections.filter(one => one.history !== "latest").sort((a, b) => a.count - b.count)) {
    let after;
    do {
      const page = await call("GET", `/conflicts/${collection}${query({ after })}`).catch(error => ({ documents: [], checked: 0, unreadable: [], error }));
      const failed = page.error ? [`${collection} (${page.error.message})`] : page.unreadable.map(id => `${collection}/${id}`);
      yield { checked: page.checked, found: page.documents.map(({ id }) => ({ collection, id })), failed };
      after = page.next;
    } while (after);
  }
}

function ConflictSearch() {
  const [source] = useState(pages);
  const [state, setState] = useState({ found: [], failed: [], checked: 0 });
  const [limit, setLimit] = useState(SHOWN_COUNT);
  const { found, failed, checked, isDone, error } = state;
  const isSearching = !isDone && !error && found.length <= limit;
  useEffect(() => {
    if (!isSearching) return;
    const add = ({ value, done }) => setState(done ? { ...state, isDone: true } : { found: [...found, ...value.found], failed: [...failed, ...value.failed], checked: checked + value.checked });
    source.next().then(add, error => setState({ ...state, error }));
  }, [state, isSearching]);
  return html`<${Problem} error=${error} />
    <p role="status">${isSearching && "Searching… "}Found conflicts in ${found.length.toLocaleString()} of ${count(checked, "document")}${isDone ? "." : " so far."}</p>
    ${failed.length > 0 && html`<p class="notice">Not checked: ${failed.join(", ")}</p>`}
    ${found.slice(0, limit).map(({ collection, id }) => html`<section class="panel" key=${`${collection}/${id}`}><h2><a href=${documentLink(collection, id)}>${collection}/${id}</a></h2>
      <${DocumentConflicts} collection=${collection} id=${id} none="Resolved." /></section>`)}
    ${found.length > limit && html`<button onClick=${() => setLimit(limit + SHOWN_COUNT)}>Show more</button>`}
    <${Command} path=${`/conflicts/${found[0]?.collection ?? "orders"}`} />`;
}

export function Conflicts() {
  const [turn, setTurn] = useState(0);
  return html`<div class="bar"><h1>Conflicts</h1><button onClick=${() => setTurn(turn + 1)}>Search again</button></div>
    <p class="faint">When two people change a field without seeing each other's change, one value wins on all nodes. The other one is kept here.</p>
    <${ConflictSearch} key=${turn} />`;
}
