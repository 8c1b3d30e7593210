// One file of a document: its name, its preview, and its upload. The node serves only bytes, so no file runs as a page.
import { html, useState } from "./preact.js";
import { Failure, apiUrl, failureOf, text } from "./api.js";
import { useNewest } from "./hooks.js";
import { Action, Problem, size } from "./parts.js";

/** Larger pictures are shown only on request, because the node may have to fetch them over a thin link. In bytes. */
const PICTURE_BYTES_MAX = 16 * 1024 * 1024;
/** Length of the preview of a text, in bytes. */
const TEXT_BYTES_MAX = 2048;

/** Media types and endings of names, for each kind of preview. */
const PREVIEWS = {
  picture: /^image\/(?!svg)|\.(jpe?g|png|gif|webp|avif)$/i,
  video: /^video\/|\.(mp4|webm)$/i,
  audio: /^audio\/|\.(mp3|m4a|ogg|wav)$/i,
  text: /^text\/|\.(txt|csv|log|md|json|geojson|xml|svg)$/i,
};

/** Sends a file, and reports the progress from 0 to 1. Only this old interface of browsers reports it. */
function send(file, report) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("POST", apiUrl("/blobs"));
    request.responseType = "json";
    request.setRequestHeader("content-type", "application/octet-stream");
    request.upload.onprogress = event => report(event.loaded / (event.total || 1));
    request.onerror = () => reject(new Failure(0, "The connection to the node was lost."));
    request.onload = () => {
      const { status, response } = request;
      if (response?.hash) resolve({ $blob: response.hash, name: file.name, size: response.size, type: file.type || "application/octet-stream" });
      else reject(failureOf(status, response));
    };
    request.send(file);
  });
}

/** A button that uploads files, and calls `add` with the reference to each one, and the file. */
export function Upload({ add, children, ...attributes }) {
  const [{ name, done, error }, setState] = useState({});
  // The form around the button can change during an upload.
  const newest = useNewest(add);
  const upload = async ({ target }) => {
    target.setCustomValidity("Wait until the file has been uploaded.");
    try {
      for (const file of [...target.files]) await newest.current(await send(file, done => setState({ name: file.name, done })), file);
      setState({});
    } catch (error) {
      setState({ error });
    }
    target.setCustomValidity("");
    target.value = "";
  };
  return html`<label class="button">${children}<input type="file" ...${attributes} onChange=${upload} /></label>
    ${name && html`<progress aria-label=${`Uploading ${name}`} value=${done} />`}<${Problem} error=${error} />`;
}

function TextPreview({ hash }) {
  const [start, setStart] = useState();
  const load = async () => setStart(await text("GET", `/blobs/${hash}`, undefined, { range: `bytes=0-${TEXT_BYTES_MAX - 1}` }));
  return start === undefined ? html`<${Action} run=${load}>Preview<//>` : html`<pre tabindex="0">${start}</pre>`;
}

/** `local` is the address of a file that is not saved in a document yet. Until then, the node shows it only to admins. */
export function Attachment({ file, isLarge, local }) {
  const [broken, setBroken] = useState();
  const [isWanted, want] = useState(false);
  const url = apiUrl(`/blobs/${file.$blob}`);
  const [name, type] = [file.name, file.type].map(text => typeof text === "string" ? text : "");
  const bytes = typeof file.size === "number" ? file.size : undefined;
  const kind = name || type ? Object.keys(PREVIEWS).find(kind => PREVIEWS[kind].test(`${type} ${name}`)) : "picture";
  const title = name || `${file.$blob.slice(0, 12)}…`;
  const preview = () => {
    if (broken === (local ?? url)) return isLarge && html`<span class="faint">No preview: the file is not reachable now, or this browser cannot show it.</span>`;
    if (kind === "picture" && (isWanted || (bytes === undefined ? name || type : bytes <= PICTURE_BYTES_MAX))) {
      return html`<img loading="lazy" src=${local ?? url} alt=${`Preview of ${title}`} onError=${() => setBroken(local ?? url)} />`;
    }
    if (!isLarge || !kind || local || bytes === 0) return null;
    if (kind === "picture") return html`<button type="button" onClick=${() => want(true)}>Preview</button>`;
    return kind === "text" ? html`<${TextPreview} key=${url} hash=${file.$blob} />` : html`<${kind} controls preload="none" src=${url} aria-label=${title} />`;
  };
  return html`<span class=${`attachment ${isLarge ? "large" : ""}`}>${preview()}
    <span>${local ? title : html`<a href=${url} download=${name || file.$blob}>${title}</a>`} ${isLarge && bytes !== undefined && html`<span class="faint">${size(bytes)}</span>`}</span></span>`;
}
