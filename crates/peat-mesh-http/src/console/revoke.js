// Revokes a device, and says what is left to do.
// @ts-check
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { Action, Copyable, Table, count, moment } from "./parts.js";

/**
 * The answer of the node, with the name of the device and the keys that it keeps.
 * @typedef {object} Revoked
 * @property {string} name
 * @property {string[]} kept
 * @property {string[]} lines
 * @property {number} reachable
 * @property {string[]} unreachable
 * @property {string[]} remaining
 * @property {EnrollmentKey[]} [enrollments]
 */

/**
 * @typedef {{ key: string, revoked: boolean, latest: { name: string, key: string, enrolled_at: string }[] }} EnrollmentKey
 * @typedef {{ question: string, body: object, kept: string[], title: string }} Order `title` names the device in the notice.
 */

const NAMES_COUNT_MAX = 10;

/** @param {string[]} names */
export const some = names => names.slice(0, NAMES_COUNT_MAX).join(", ") + (names.length > NAMES_COUNT_MAX ? ` and ${(names.length - NAMES_COUNT_MAX).toLocaleString()} more` : "");

/**
 * Revokes all keys of a name, because a stolen device can have any of them. With `others`, the further keys of the name, a second
 * button revokes only one. A pending device can claim the name of a member, so only its key is revoked. `send` sends the revocation.
 * @param {{ name: string, endpoint: string, others: string[], isPending?: boolean, send?: typeof call, done: (result: Revoked) => void }} properties
 */
export function Revoke({ name, endpoint, others, isPending, send = call, done }) {
  const [open, setOpen] = useState(/** @type {Order | undefined} */ (undefined));
  /** @type {(order: Order, options?: object) => Promise<void>} */
  const revoke = async ({ body, kept, title }, options) => {
    const answer = await send("POST", "/members/revoke", { ...body, ...options });
    setOpen(undefined);
    done({ name: title, kept, ...answer });
  };
  const ask = async (/** @type {Order} */ order) => {
    /** @type {Revoked} */
    const { enrollments = [] } = await call("POST", "/members/revoke?dry_run=true", { ...order.body, keep_enrollment: true });
    if (enrollments.some(line => !line.revoked)) setOpen(order);
    else if (confirm(order.question)) await revoke(order);
  };
  if (open) {
    return html`<div class="panel question" role="group" aria-label=${`Revoke ${name}`}>
      <p role="alert">${open.question} A thief could read the enrollment line from this device and use it to enroll more devices. If you revoke the line too, new devices that use it have to wait for approval.</p>
      <div class="bar"><${Action} class="primary danger" run=${() => revoke(open)}>Revoke it and its line<//>
        <${Action} class="danger" run=${() => revoke(open, { keep_enrollment: true })}>Revoke it, and keep the line<//><button onClick=${() => setOpen(undefined)}>Cancel</button></div></div>`;
  }
  const key = endpoint.slice(0, 10);
  if (isPending) {
    const question = `Permanently lock out the pending device ${name}, with key ${key}?`;
    return html`<${Action} class="danger" run=${() => ask({ question, body: { key: endpoint }, kept: [], title: `Key ${key}, which asked to join as ${name},` })}>Reject<//>`;
  }
  const all = `Permanently lock out ${name}${others.length > 0 ? `, with all its ${others.length + 1} keys` : ""}?`;
  const one = `Revoke only key ${key}? ${name} can still connect with ${count(others.length, "other key")}.`;
  return html`<${Action} class="danger" run=${() => ask({ question: all, body: { name }, kept: [], title: name })}>Revoke<//>
    ${others.length > 0 && html` <${Action} class="danger" run=${() => ask({ question: one, body: { key: endpoint }, kept: others, title: name })}>Only this key<//>`}`;
}

/** @param {EnrollmentKey} line */
function enrollmentNotice({ key, revoked, latest }) {
  if (!revoked) return html`<p>The enrollment line with key <code>${key.slice(0, 10)}</code> stays valid.</p>`;
  const rows = latest.map(device => html`<tr><td>${device.name}</td><td><code>${device.key.slice(0, 10)}</code></td><td>${moment(device.enrolled_at)}</td></tr>`);
  return html`<p>The enrollment line with key <code>${key.slice(0, 10)}</code> is revoked. The other devices that enrolled with it remain members, but new ones have to wait for approval.
      ${latest.length > 0 && " These devices enrolled with it most recently. Revoke any that are not yours:"}</p>
    <${Table} label=${`Latest devices of line ${key.slice(0, 10)}`} heads=${["name", "key", "enrolled"]} rows=${rows} />`;
}

/** @param {{ result?: Revoked }} properties */
export function RevokedNotice({ result }) {
  if (!result) return null;
  const { name, kept, lines, reachable, unreachable, remaining, enrollments = [] } = result;
  const subject = kept.length + remaining.length > 0 ? `A key of ${name}` : name;
  return html`<div class="panel"><p class="notice" role="status">${subject} is revoked on this node${reachable > 0 && `, which is passing the revocation on to ${count(reachable, "connected node")}`}.
      ${unreachable.length > 0 && ` These nodes still accept it until they reconnect: ${some(unreachable)}.`}
      ${kept.length > 0 && html` <strong>Not locked out: it can still connect with key ${some(kept.map(key => key.slice(0, 10)))}.</strong>`}
      ${remaining.map(reason => html` <strong>Not locked out: ${reason}.</strong>`)}</p>
    ${enrollments.map(enrollmentNotice)}
    <p>Add ${lines.length === 1 ? "this line" : "these lines"} to your safe copy of the secret file. Otherwise, you can lose the revocation if you lose your servers.</p>
    ${lines.map(line => html`<${Copyable} key=${line} label=${`Revocation of ${name}`} text=${line} />`)}</div>`;
}
