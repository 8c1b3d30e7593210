// Values that lost against concurrent edits: those of one document, and a list of all.
import { html, useEffect, useState } from "./preact.js";
import { call, documentLink, documentPath, query } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Action, Command, Problem, author, count, moment } from "./parts.js";
import { Attachment } from "./attachment.js";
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
const Choice = ({ value }) => kindOf(value) === "file" ? html`<${Attachment} file=${value} isLarge />` : ["list", "object"].includes(kindOf(value)) ? html`<${Fields} value=${value} isInList />` : html`<span class="shown"><${Value} value=${value} /></span>`;

const LOST = { value: "Lost value", moved: "Edit of a moved item", removed: "Edit of a removed value", deleted: "Deleted", doubled: "Second copy of a moved item" };
const FILE = ".$blob";

/** Returns what a person decides, with the bodies of the requests that keep the present value, or use the lost one. */
function choices(document, conflicts) {
  const presentAt = field => {
    const [steps, ambiguous] = stepsOf(document, field.slice("doc".length));
    return steps && !ambiguous ? at(document, steps) : undefined;
  };
  const ids = some => some.map(({ id }) => id);
  const parent = ({ field }) => field.slice(0, field.lastIndexOf("."));
  const files = conflicts.filter(({ field }) => field.endsWith(FILE));
  return conflicts.flatMap(conflict => {
    const field = parent(conflict);
    const rivals = files.filter(file => parent(file) === field);
    if (!rivals.length) return { ...conflict, present: presentAt(conflict.field), keep: { discard: [conflict.id] }, use: { use: [conflict.id] } };
    if (!rivals.includes(conflict)) return [];
    // Hash, name and size merge one by one, so the present file can have the name of the lost one.
    const members = conflicts.filter(other => parent(other) === field);
    const lost = members.filter(({ version }) => version === conflict.version);
    const kept = members.filter(({ version }) => rivals.every(rival => rival.version !== version));
    const file = some => ({ ...presentAt(field), ...Object.fromEntries(some.map(one => [one.field.slice(field.length + 1), one.value])) });
    return { ...conflict, field, value: file(lost), present: file(kept), keep: { use: ids(kept), discard: ids(lost) }, use: { use: ids(lost), discard: ids(kept) } };
  });
}

/** The conflicts of a document. They are read again when `version` changes. */
export function DocumentConflicts({ collection, id, version, none }) {
  const path = documentPath(collection, id);
  const [found, error, again] = useLoaded(async () => {
    const stored = await call("GET", path).catch(error => error.status === 404 ? undefined : Promise.reject(error));
    if (!stored) return { conflicts: [] };
    const [{ conflicts }, rights] = await Promise.all([call("GET", `${path}/conflicts`), call("GET", `/rights/${collection}${query({ id })}`)]);
    return { ...stored, conflicts, rights };
  }, [path, version]);
  if (!found) return html`<${Problem} error=${error} />`;
  const resolve = async body => {
    try {
      await call("POST", `${path}/conflicts`, body);
    } catch (error) {
      throw error.status === 412 ? new Error("The document has just changed. Choose again.") : error;
    } finally {
      again();
    }
  };
  const showFork = choice => html`<div class="conflict" key=${choice.id}><b>Moved twice</b>
    <div><span class="faint">This copy</span><span>${id}</span>${found.rights.write && html`<${Action} run=${() => resolve(choice.keep)}>Keep both<//>`}</div>
    <div><span class="faint">Other copy, by ${author(choice)}, ${moment(choice.at)}</span><a href=${documentLink(collection, choice.value)}>${choice.value}</a>
      ${found.rights.delete && html`<${Action} class="danger" run=${() => resolve(choice.use)} ask=${`Delete ${id}, and keep ${choice.value}?`}>Keep only the other<//>`}</div></div>`;
  const show = choice => {
    if (choice.kind === "forked") return showFork(choice);
    const isDelete = choice.kind === "deleted";
    const lost = choice.kind === "late" ? "Late work" : LOST[choice.kind] ?? LOST.value;
    const note = { deleted: choice.from ? "It was moved in the meantime" : "An edit brought it back", doubled: "The first copy in the list" }[choice.kind] ?? (choice.present === undefined && "Nothing");
    return html`<div class="conflict" key=${choice.id}><b>${isDelete ? "Whole document" : choice.field.slice("doc.".length)}</b>
      <div><span class="faint">Current value</span>${note ? html`<span>${note}</span>` : html`<${Choice} value=${choice.present} />`}
        ${found.rights.write && html`<${Action} run=${() => resolve(choice.keep)}>Keep this<//>`}</div>
      <div><span class="faint">${lost}${choice.from && ` for ${choice.from}`}, by ${author(choice)}, ${moment(choice.at)}</span>${!isDelete && html`<${Choice} value=${choice.value} />`}
        ${found.rights.write && html`<${Action} run=${() => resolve(choice.use)}>${isDelete ? "Delete again" : choice.kind === "late" ? "Apply this" : "Use this instead"}<//>`}</div></div>`;
  };
  return html`<${Problem} error=${error} />${found.conflicts.length ? choices(found.document, found.conflicts).map(show) : html`<p class="faint">${none}</p>`}`;
}

/** Yields the pages of all collections, the small ones first. */
export async function* conflictPages() {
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
  const [source] = useState(conflictPages);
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
    <p class="faint">When two people edit a document without seeing each other's changes, sometimes only one of the changes can take effect. The other one is kept here, so that you can use or discard it.</p>
    <${ConflictSearch} key=${turn} />`;
}
