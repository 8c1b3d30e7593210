// The search in a collection: words, or a filter.
import { html, useRef, useState } from "./preact.js";
import { kindOf, pathOf } from "./values.js";

const isFilter = text => /(^|[\s(!])(doc(\.\w|\[)|prefix\s*[=!]=|id\s*([=!]=|[<>]|in\s*\[|\.\w+\()|(search|within|distance)\()/.test(text) && /[=<>(!]|\sin\s|^doc\S+$/.test(text);

/** Returns the filter for what a person has typed. Words become one quoted text. */
export function filterOf(text) {
  if (!text || isFilter(text)) return text;
  return /[\p{L}\p{N}]/u.test(text) ? `search(${JSON.stringify(text)})` : "false";
}

/** Returns the paths of all fields, as filters name them. */
function fields(documents) {
  const paths = (value, steps) => ["object", "position"].includes(kindOf(value)) ? Object.entries(value).flatMap(([name, member]) => paths(member, [...steps, name])) : [pathOf(steps)];
  return [...new Set(documents.flatMap(document => paths(document, [])))].sort();
}

/** After `doc.`, the fields of the documents in `examples` that fit the word at the cursor can be inserted. */
export function Search({ text, examples, search }) {
  const [value, setValue] = useState(text);
  const [word, setWord] = useState("");
  const input = useRef();
  const edit = ({ target }) => {
    setValue(target.value);
    setWord(target.value.slice(0, target.selectionStart).match(/\bdoc\.[\w.]*$/)?.[0] ?? "");
    if (!target.value) search("");
  };
  const insert = name => {
    const at = input.current.selectionStart;
    const begin = value.slice(0, at - word.length) + name + " ";
    setValue(begin + value.slice(at).trimStart());
    setWord("");
    input.current.focus();
  };
  const fitting = word ? fields(examples.current).filter(name => name !== word && name.toLowerCase().includes(word.slice("doc.".length).toLowerCase())).slice(0, 8) : [];
  return html`<form class="search" onSubmit=${event => { event.preventDefault(); setWord(""); search(value.trim()); }}>
      <input ref=${input} type="search" aria-label="Words or a filter" placeholder="Words, or a filter: doc.n > 3" value=${value} onInput=${edit} autocapitalize="off" autocomplete="off" />
      <button>Search</button></form>
    ${fitting.length > 0 && html`<div class="hints" role="group" aria-label="Fields">${fitting.map(name => html`<button key=${name} onClick=${() => insert(name)}>${name}</button>`)}</div>`}`;
}
