// Import of a table, with a preview of what becomes of each column, and export.
import { html, useState } from "./preact.js";
import { apiUrl, call, exported, query } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Action, Input, Problem, Select, Table, count, useAction } from "./parts.js";
import { Value } from "./values.js";

/** How long the browser gets to begin to save an export, in milliseconds. */
const SAVING_MS = 60_000;

const TYPES = { text: "text", number: "number", counter: "counter", boolean: "yes or no", date: "date", time: "date and time", json: "JSON", skip: "leave out" };
const DELIMITERS = { ",": "comma", ";": "semicolon", tab: "tab", "|": "vertical bar" };
const ENCODINGS = ["utf-8", "windows-1252", "windows-1250", "windows-1251", "macintosh", "shift_jis", "gbk"];
const AUTOMATIC = ["", "automatic"];
/** Most failed rows that are listed. */
const ERRORS_COUNT_MAX = 20;

const send = (path, parameters, file, signal) => call("POST", path + query(parameters), file, { "content-type": "application/octet-stream" }, signal);

const Failures = ({ failed, errors, verb }) => failed > 0 && html`<div class="notice">${count(failed, "row")} ${verb}:
  <ul>${errors.slice(0, ERRORS_COUNT_MAX).map(({ line, error }) => html`<li>Line ${line}: ${error}</li>`)}</ul></div>`;

/** How the file is read. Without a `preview`, the node could not read it, and another choice may help. */
function Reading({ preview, chosen, choose }) {
  // These choices lead to other columns, so the choices for columns end.
  const restart = name => value => choose({ ...Object.fromEntries(Object.entries(chosen).filter(([name]) => name !== "id" && !name.startsWith("type."))), [name]: value });
  const keep = name => value => choose({ ...chosen, [name]: value });
  const select = (label, name, options, set) => html`<${Select} label=${label} options=${options} value=${chosen[name] ?? ""} set=${set(name)} />`;
  const found = value => value ? ["", `${value} (found)`] : AUTOMATIC;
  const format = preview?.format ?? "csv";
  return html`${preview?.sheets.length > 1 && html`<${Select} label="Sheet" options=${preview.sheets.map(name => [name, name])} value=${chosen.sheet ?? preview.sheet} set=${restart("sheet")} />`}
    ${format === "csv" && [select("Separator", "delimiter", [found(!chosen.delimiter && DELIMITERS[preview?.delimiter?.replace("\t", "tab")]), ...Object.entries(DELIMITERS)], restart),
      select("Quotes", "quotes", [AUTOMATIC, ["true", "enclose fields"], ["false", "plain characters"]], restart),
      select("Encoding", "encoding", [found(!chosen.encoding && preview?.encoding), ...ENCODINGS.map(name => [name, name])], restart)]}
    ${["csv", "xlsx"].includes(format) && [html`<${Input} label="Header line" type="number" min="0" placeholder=${`${preview?.header ?? 0} (0 is none)`} value=${chosen.header ?? ""} set=${restart("header")} />`,
      html`<${Input} label="First line with data" type="number" min="1" placeholder="automatic" value=${chosen.start ?? ""} set=${keep("start")} />`,
      html`<${Input} label="First line of the footer" type="number" min="0" placeholder="automatic (0 is none)" value=${chosen.footer ?? ""} set=${keep("footer")} />`,
      select("Numbers", "decimal", [AUTOMATIC, [".", "1,234.5"], [",", "1.234,5"]], keep), select("Dates", "dates", [AUTOMATIC, ["dmy", "day first"], ["mdy", "month first"], ["ymd", "year first"]], keep)]}
    ${format !== "export" && html`<${Input} label="Missing values" placeholder="such as NA, NULL" value=${chosen.missing ?? ""} set=${keep("missing")} />`}`;
}

function Columns({ preview, chosen, choose }) {
  const row = ({ name, type, examples }) => html`<tr key=${name}><td class="wrap">${name}</td>
    <td><select aria-label=${`Type of ${name}`} value=${chosen[`type.${name}`] ?? type} onChange=${event => choose({ ...chosen, [`type.${name}`]: event.target.value })}>
      ${Object.entries({ [type]: type, ...TYPES }).map(([type, title]) => html`<option key=${type} value=${type}>${title}</option>`)}</select></td>
    <td>${examples.map(example => html`<span class="example"><${Value} value=${example} /></span>`)}</td></tr>`;
  const ids = [...preview.columns.map(({ name, unique }) => [name, unique ? name : `${name} (not usable for every row)`]), ["#", "derived from the row's content"]];
  return html`<${Table} label="Columns" heads=${["column", "becomes", "examples"]} rows=${preview.columns.map(row)} />
    <div class="form"><${Select} label="Id of the documents" options=${ids} value=${chosen.id ?? preview.id} set=${id => choose({ ...chosen, id })} /></div>
    <p class="faint">First ids: ${preview.documents.slice(0, 3).map(({ id }) => id).join(", ")}. If a document with a row's id already exists, the row replaces it.</p>`;
}

function Preview({ collection, file, finish }) {
  const [chosen, choose] = useState({});
  const [preview, error] = useLoaded(async signal => ({ ...await send("/import/preview", { collection, ...chosen }, file, signal), chosen }), [chosen]);
  if (!preview && !error) return html`<p role="status">Reading ${file.name}…</p>`;
  const isExport = preview?.format === "export";
  const run = async () => {
    const { notes = [], ...report } = await send("/import", isExport ? {} : { collection, ...chosen }, file);
    finish({ ...report, notes: notes.filter(note => !preview.notes.includes(note)) });
  };
  return html`<h3>${file.name}</h3><div class="choices"><${Reading} preview=${preview} chosen=${chosen} choose=${choose} /></div><${Problem} error=${error} />
    ${preview && html`${isExport ? html`<p>This file is an export. Each document goes to the collection that its line names.</p>` : html`<${Columns} preview=${preview} chosen=${chosen} choose=${choose} />`}
      ${preview.notes.map(note => html`<p class="faint">${note}</p>`)}${preview.questions.map(question => html`<p class="notice" role="alert">Choose above: ${question}</p>`)}
      <${Failures} ...${preview} verb="cannot be imported" />
      <${Action} class="primary" run=${run} disabled=${preview.chosen !== chosen || preview.questions.length > 0}>Import ${isExport ? "all lines" : count(preview.rows - preview.failed, "row")}<//>`}`;
}

export function Import({ collection, imported, close }) {
  const [{ file, report, turn = 0 }, setState] = useState({});
  const open = ({ target }) => {
    setState({ file: target.files[0], turn: turn + 1 });
    target.value = "";
  };
  const finish = report => {
    setState({ report });
    imported();
  };
  return html`<section class="panel"><h2>Import into ${collection}</h2>
    <div class="bar"><label class="button">Choose a file<input type="file" onChange=${open} /></label><span class="faint">CSV, Excel (.xlsx), GeoJSON or JSON</span><button onClick=${close}>Close</button></div>
    ${file && html`<${Preview} key=${turn} collection=${collection} file=${file} finish=${finish} />`}
    ${report && html`<p role="status">Imported ${count(report.imported, "document")}.</p>${report.notes.map(note => html`<p class="notice" role="alert">${note}</p>`)}
      <${Failures} ...${report} verb="failed" />`}</section>`;
}

/** Downloads the matching documents. Where numbers have a decimal comma, spreadsheets expect semicolons. */
export function Export({ collection, filter }) {
  const delimiter = (0.5).toLocaleString().includes(",") ? ";" : undefined;
  const path = `/export${query({ collection, format: "csv", excel: true, delimiter, filter })}`;
  const download = `${collection}.csv`;
  const { busy, error, start } = useAction(async () => {
    const href = URL.createObjectURL(await exported(path));
    Object.assign(document.createElement("a"), { href, download }).click();
    setTimeout(() => URL.revokeObjectURL(href), SAVING_MS);
  });
  const click = event => {
    event.preventDefault();
    if (!busy) start();
  };
  return html`<a class="button" download=${download} href=${apiUrl(path)} onClick=${click}>${busy ? "Exporting…" : "Export CSV"}</a><${Problem} error=${error} />`;
}
