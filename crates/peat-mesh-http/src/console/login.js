// Logins with a provider, a link or a token, and links that log another device in.
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Action, Form, Input, Problem, Secret } from "./parts.js";
import { startSignOn } from "./sso.js";

const tokenIn = text => new URLSearchParams(text.split("#")[1]).get("token");

/** Returns the token in the address of this page, and leaves only the view that the link names there. */
export function takeLinkedToken() {
  const token = tokenIn(location.hash);
  const view = new URLSearchParams(location.hash.slice(1)).get("view");
  if (token !== null) history.replaceState(null, "", location.pathname + (view ? `#/${view}` : ""));
  return token;
}

function isOfProvider(token) {
  try {
    return JSON.parse(atob(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/"))).iss !== "peat-mesh";
  } catch {
    return false;
  }
}

/** Sets the cookie. The token of a provider is exchanged for one that works without the provider, which is returned. */
export async function logIn(token, remember) {
  // A node can forbid the exchange. If the token is not valid, the login reports that.
  const exchanged = isOfProvider(token) ? await call("POST", "/login/exchange", {}, { authorization: `Bearer ${token}` }).catch(() => undefined) : undefined;
  await call("POST", "/login", { token: exchanged?.token ?? token, remember });
  return exchanged?.token;
}

export function Login({ error, hint, enter }) {
  const [text, setText] = useState("");
  const [remember, setRemember] = useState(false);
  // Mail and chat programs break long lines, and people copy quotes.
  const pasted = text.replace(/[\s"'<>]/g, "").replace(/^Bearer/i, "");
  const [{ providers = [] } = {}] = useLoaded(signal => call("GET", "/login/providers", undefined, {}, signal), []);
  const stay = html`<label><span>Stay logged in</span><input type="checkbox" checked=${remember} onChange=${event => setRemember(event.target.checked)} /></label>`;
  return html`<main class="login"><h1>Log in</h1><${Problem} error=${error} />
    ${providers.length > 0 && html`<div class="form">${stay}
      <div class="bar">${providers.map(({ name }) => html`<${Action} key=${name} class="primary" run=${() => startSignOn(name, remember)}>Log in with ${name}<//>`)}</div></div>
      <h2>With a link</h2>`}
    <p>Scan your QR code with your camera, or open your login link. You can also paste it here.</p>
    <${Form} submit="Log in" run=${() => enter(tokenIn(pasted) ?? pasted, remember)}>
      <${Input} label="Login link or token" type="password" autocomplete="current-password" required value=${text} set=${setText} />
      ${!providers.length && stay}<//>
    <p>No link yet? Ask an admin on your team to create one in this console, under Access.</p>
    ${hint && html`<details><summary>I am setting up this node, and there is no admin yet</summary>
      <p>Run <code>peat-mesh-node console</code> on the node's machine, and open the link that it prints.</p><p>The node reports: <code>${hint}</code></p></details>`}</main>`;
}

export function LoginLink({ name, token }) {
  const [address, setAddress] = useState(location.origin + location.pathname);
  const isLocal = /^\w+:\/\/(localhost|127\.[\d.]+|\[::1\])([:/]|$)/.test(address);
  return html`<div class="form"><${Input} label="Address for the phone" type="url" value=${address} set=${setAddress} /></div>
    ${isLocal && html`<p class="behind">This address works only on this machine. Enter an address at which the phone can reach a node.</p>`}
    <${Secret} label=${`Login link of ${name}`} text=${`${address.split("#")[0].trim()}#token=${token}`} />`;
}
