// Which nodes are connected, for people who are no admins.
import { html } from "./preact.js";
import { Table, moment } from "./parts.js";

const STATES = { reachable: "✓ connected", unreachable: "✗ not connected", left: "✗ switched off" };

/** Summarizes the response of `/nodes`. */
export function connected({ nodes }) {
  const others = nodes.filter(node => !node.is_self);
  const count = others.filter(node => node.state === "reachable").length;
  return { isGood: count > 0, text: others.length ? `${count} of ${others.length} connected` : "no other node" };
}

export function Nodes({ state }) {
  if (!state) return null;
  const others = state.nodes.filter(node => !node.is_self).sort((a, b) => a.node_id.localeCompare(b.node_id, undefined, { numeric: true }));
  return html`<h1>Nodes</h1>
    <p>Your changes are saved on <b>${state.nodes.find(node => node.is_self)?.node_id}</b>. Other nodes receive them whenever they are connected.</p>
    <${Table} label="Other nodes" heads=${["node", "state", "since"]} rows=${others.map(node => html`<tr key=${node.node_id}>
      <td>${node.node_id}</td><td class=${node.state === "reachable" ? "" : "behind"}>${STATES[node.state]}</td><td class="wrap">${moment(node.since)}</td></tr>`)} />`;
}
