// Approves the selected devices of the fleet list, or moves them into a group.
// @ts-check
import { html, useState } from "./preact.js";
import { call } from "./api.js";
import { approvalQuestion, approveKeys } from "./enrollment.js";
import { useLoaded } from "./hooks.js";
import { Action, Select, count } from "./parts.js";
import { sendWithForce } from "./preview.js";
import { some } from "./revoke.js";
import { groupPath } from "./rights.js";

/**
 * @typedef {import("./states.js").Leaf} Leaf
 * @typedef {import("./enrollment.js").Pending} Pending
 * @typedef {import("./placing.js").Placement} Placement
 * @typedef {{ done: string[], left: string[] }} Outcome The keys that need nothing more, and why the other devices are left.
 */

/** Most keys in one request. */
const KEYS_COUNT_MAX = 1000;

/**
 * Returns the keys of the devices in requests, each with the group that its devices have now.
 * @param {{ key: string, group?: string }[]} devices
 */
function batches(devices) {
  /** @type {{ group?: string, keys: string[] }[]} */
  const all = [];
  for (const { key, group } of devices) {
    const open = all.findLast(batch => batch.group === group);
    if (open && open.keys.length < KEYS_COUNT_MAX) open.keys.push(key);
    else all.push({ group, keys: [key] });
  }
  return all;
}

/**
 * Sends the batches one by one. What the earlier ones have done counts, also if a later one fails.
 * @param {{ key: string, group?: string }[]} devices @param {(batch: { group?: string, keys: string[] }) => Promise<Placement>} send
 * @returns {Promise<Outcome>}
 */
async function sendAll(devices, send) {
  /** @type {Outcome} */
  const outcome = { done: [], left: [] };
  try {
    for (const batch of batches(devices)) {
      const { added, unchanged, skipped } = await send(batch);
      outcome.done.push(...[...added, ...unchanged].map(({ key }) => key));
      outcome.left.push(...skipped.map(({ name, note }) => `${name} (${note})`));
    }
  } catch (error) {
    if (outcome.done.length === 0 || !(error instanceof Error)) throw error;
    outcome.left.push(`the rest (${error.message})`);
  }
  return outcome;
}

/**
 * A key gets in against an objection of the hub. So a device that has one needs a look of its own.
 * @param {Leaf[]} devices
 * @returns {Promise<Outcome | undefined>}
 */
async function approve(devices) {
  const keys = new Set(devices.map(({ key }) => key));
  /** @type {{ devices: Pending[] }} */
  const { devices: all } = await call("GET", "/members/pending");
  const asking = all.filter(({ key }) => keys.has(key));
  const plain = asking.filter(({ objection }) => !objection);
  const left = asking.filter(({ objection }) => objection).map(({ name, objection }) => `${name} (${objection})`);
  if (asking.length < keys.size) left.push(`${count(keys.size - asking.length, "device")} (no longer pending here)`);
  if (plain.length === 0) return { done: [], left };
  if (!confirm(approvalQuestion(plain))) return undefined;
  const outcome = await sendAll(plain, ({ group = "", keys }) => approveKeys(group, keys));
  return { ...outcome, left: [...left, ...outcome.left] };
}

/**
 * The same holds for a device that a change of the secret has shed: its key would let it in again.
 * @param {Leaf[]} devices @param {string} target
 * @returns {Promise<Outcome | undefined>}
 */
async function move(devices, target) {
  const isShed = (/** @type {Leaf} */ device) => !device.group && device.attention?.includes("needs_invitation");
  const members = devices.filter(device => !isShed(device));
  const left = devices.filter(isShed).map(({ name }) => `${name} (it doesn't have the current secret; if it is yours, add it by its key on the group's page)`);
  if (members.length === 0) return { done: [], left };
  if (!confirm(`Move ${count(members.length, "device")} into ${target}: ${some(members.map(({ name }) => name))}? Each device gets this group's permissions, even if they are wider than its current ones.`)) return undefined;
  const outcome = await sendAll(members, ({ group, keys }) => sendWithForce({ method: "POST", path: `${groupPath(target)}/devices`, body: { keys, from: group } }));
  return { ...outcome, left: [...left, ...outcome.left] };
}

/**
 * `finish` gets the keys that need nothing more.
 * @param {{ selected: Leaf[], finish: (keys: string[]) => void }} properties
 */
export function BulkActions({ selected, finish }) {
  const isEmpty = selected.length === 0;
  const [found] = useLoaded(() => isEmpty ? undefined : call("GET", "/groups"), [isEmpty]);
  const [target, setTarget] = useState("");
  const [result, setResult] = useState(/** @type {{ verb: string } & Outcome | undefined} */ (undefined));
  const pending = selected.filter(({ state }) => state === "pending");
  const members = selected.filter(({ state }) => state !== "pending");
  /** @type {(verb: string, act: () => Promise<Outcome | undefined>) => () => Promise<void>} */
  const run = (verb, act) => async () => {
    setResult(undefined);
    const outcome = await act();
    if (!outcome) return;
    setResult({ verb, ...outcome });
    finish(outcome.done);
  };
  /** @type {{ name: string }[]} */
  const groups = found?.groups ?? [];
  return (result || !isEmpty) && html`<div class="selection" role="region" aria-label="Selected devices">
    ${result && html`<p role="status">${result.verb} ${count(result.done.length, "device")}.
      ${result.left.length > 0 && html` <span class="behind">Not ${result.verb.toLowerCase()}: ${some(result.left)}.</span>`} <button onClick=${() => setResult(undefined)}>Hide</button></p>`}
    ${!isEmpty && html`<div class="bar"><b>${selected.length.toLocaleString()} selected</b>
      ${pending.length > 0 && html`<${Action} class="primary" run=${run("Approved", () => approve(pending))}>Approve ${count(pending.length, "device")}<//>`}
      ${members.length > 0 && groups.length > 0 && html`<${Select} label="Move into" options=${[["", "Choose a group"], ...groups.map(({ name }) => [name, name])]} value=${target} set=${setTarget} />
        <${Action} disabled=${!target} run=${run("Moved", () => move(members, target))}>Move ${count(members.length, "device")}<//>`}
      <button onClick=${() => finish(selected.map(({ key }) => key))}>Select none</button></div>`}</div>`;
}
