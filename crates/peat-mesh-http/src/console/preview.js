// A form for an order that reaches many devices. It shows what the order would do, and sends it only after a second click.
// @ts-check
import { html, useState } from "./preact.js";
import { Failure, call, query } from "./api.js";
import { Action, Form } from "./parts.js";

/**
 * @typedef {{ method: string, path: string, body: object }} Order
 * @typedef {{ order: Order, answer: any, objection?: string }} Plan The answer to a dry run, and why the order needs force.
 * @typedef {{ content: unknown, button?: string, confirm?: boolean }} Description Without a button, there is nothing to do.
 */

/** @param {Order} order @param {object} options */
const send = ({ method, path, body }, options) => call(method, path + query(options), body);

/**
 * Several refusals have the status 409, so only a second dry run tells whether force helps.
 * @param {Order} order
 * @returns {Promise<Plan>}
 */
async function tryOut(order) {
  try {
    return { order, answer: await send(order, { dry_run: true }) };
  } catch (error) {
    if (!(error instanceof Failure) || error.status !== 409) throw error;
    return { order, answer: await send(order, { dry_run: true, force: true }), objection: error.message };
  }
}

/**
 * Sends an order without a preview. If it needs force, the admin is asked.
 * @param {Order} order
 */
export async function sendWithForce(order) {
  const { objection } = await tryOut(order);
  return send(order, { force: objection && confirm(`The hub rejected this: ${objection}. Force it anyway?`) || undefined });
}

/** @param {{ plan: Plan, description: Description, done: (answer: any) => void }} properties */
function Preview({ plan: { order, objection }, description: { content, button, confirm }, done }) {
  const [isForced, setForced] = useState(false);
  const run = async () => done(await send(order, { confirm: confirm || undefined, force: isForced || undefined }));
  return html`<div class="panel" role="group" aria-label="Preview"><div role="status">${content}</div>
    ${button && objection && html`<p class="notice" role="alert">The hub rejects this change: ${objection}.</p>
      <p><label><input type="checkbox" checked=${isForced} onChange=${() => setForced(!isForced)} /> Use force</label></p>`}
    ${button && html`<${Action} class="primary" disabled=${Boolean(objection) && !isForced} run=${run}>${button}<//>`}</div>`;
}

/** @param {{ submit: string, order: Order, describe: (answer: any) => Description, done: (answer: any) => void, children: unknown }} properties */
export function PreviewForm({ submit, order, describe, done, children }) {
  const [plan, setPlan] = useState(/** @type {Plan | undefined} */ (undefined));
  const preview = async () => {
    setPlan(undefined);
    setPlan(await tryOut(order));
  };
  const finish = (/** @type {unknown} */ answer) => {
    setPlan(undefined);
    done(answer);
  };
  // After a further edit, the button would send something else than the form shows.
  const isCurrent = plan && JSON.stringify(plan.order) === JSON.stringify(order);
  return html`<${Form} submit=${submit} run=${preview}>${children}<//>
    ${isCurrent && html`<${Preview} plan=${plan} description=${describe(plan.answer)} done=${finish} />`}`;
}
