// The peers that this node expects and that are not connected.
// @ts-check
import { html } from "./preact.js";
import { call } from "./api.js";
import { Action, Table, moment, span } from "./parts.js";

/** Most rows of the table. A node that is cut off from a large formation misses all other nodes. */
const ROWS_COUNT_MAX = 50;

/** @typedef {{ name: string, endpoint_id: string, last_sync: string | null, last_in_sync_secs: number | null, listed: boolean }} AbsentPeer */

/** @param {AbsentPeer} peer */
function lastSync({ last_sync, last_in_sync_secs }) {
  const age = last_in_sync_secs !== null && `${span(Math.max(1, last_in_sync_secs))} ago`;
  return [last_sync && moment(last_sync), age].filter(Boolean).join(", ") || "unknown";
}

/** @param {AbsentPeer} peer */
const row = peer => html`<tr key=${peer.endpoint_id}><td>${peer.name}</td><td>${lastSync(peer)}</td>
  <td>${!peer.listed && html`<${Action} run=${() => call("DELETE", `/peers/${peer.endpoint_id}`)}
    ask=${`Forget ${peer.name}? This node will no longer wait for it. The peer is not revoked, and can connect again.`}>Forget<//>`}</td></tr>`;

/** @param {{ peers: AbsentPeer[] }} properties */
export const AbsentPeers = ({ peers }) => peers.length > 0 && html`<section><h2>Absent peers</h2>
  <${Table} label="Absent peers" heads=${["peer", "last sync", ""]} rows=${peers.slice(0, ROWS_COUNT_MAX).map(row)} />
  ${peers.length > ROWS_COUNT_MAX && html`<p class="faint">And ${peers.length - ROWS_COUNT_MAX} more, which <code>peat-mesh-node status</code> lists.</p>`}</section>`;
