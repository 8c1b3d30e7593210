// All nodes of the formation, their connections, and why something is not in sync.
import { html, useMemo, useState } from "./preact.js";
import { call } from "./api.js";
import { usePoll } from "./hooks.js";
import { Action, Command, Problem, count, moment, size, span, time } from "./parts.js";
import { AbsentPeers } from "./absent.js";
import { Risks } from "./risks.js";
import { FleetLink } from "./fleet.js";
import { layout } from "./layout.js";

const HOUR_MS = 3_600_000;

/** Returns the beginning that all names have in common, up to a separator. */
function commonStart(names) {
  let start = names[0] ?? "";
  for (const name of names) while (!name.startsWith(start)) start = start.slice(0, -1);
  return start.slice(0, Math.max(start.lastIndexOf("-"), start.lastIndexOf("/")) + 1);
}

/** Breaks a sentence into short lines. */
function lines(sentence, length = 38) {
  const result = [""];
  for (const word of sentence.split(" ")) {
    if ((result.at(-1) + word).length > length) result.push("");
    result[result.length - 1] += word + " ";
  }
  return result.length > 4 ? [...result.slice(0, 3), "…"] : result;
}

function quality(link) {
  const words = [];
  if (link.rtt_ms !== null) words.push(`${link.rtt_ms < 10 ? link.rtt_ms.toFixed(1) : Math.round(link.rtt_ms)} ms`);
  if (link.loss >= 0.005) words.push(`${Math.round(link.loss * 100)} % loss`);
  if (link.path === "relay") words.push("relayed");
  return words.join(" · ");
}

function Link({ from, to, link, reason, isDense, isDim }) {
  const [x, y] = [(from.x + to.x) / 2, (from.y + to.y) / 2];
  const kind = link.state !== "up" ? link.state : reason ? "behind" : "up";
  const text = reason ? lines(reason) : { up: [quality(link)], silent: ["no packets are arriving"] }[link.state] ?? [""];
  return html`<g class=${`link ${kind} ${link.path} ${isDim ? "dim" : ""}`}>
    <line x1=${from.x} y1=${from.y} x2=${to.x} y2=${to.y}><title>${from.node.node_id} – ${to.node.node_id}: ${reason ?? (quality(link) || link.state)}</title></line>
    ${!isDense && html`<text x=${x} y=${y - 4 - (text.length - 1) * 7}>${text.map((line, index) => html`<tspan x=${x} dy=${index ? 14 : 0}>${line}</tspan>`)}</text>`}
  </g>`;
}

function Node({ place: { node, x, y }, start, isDense, isChosen, choose }) {
  const name = isDense && node.node_id !== start ? node.node_id.slice(start.length) : node.node_id;
  const note = node.state === "unreachable" ? `unreachable since ${time(node.unreachable_since)}` : node.state === "left" ? "stopped" : node.is_self ? "this node" : "";
  const r = isDense ? 8 : 15;
  const press = event => {
    if (event.key === "Enter" || event.key === " ") { event.preventDefault(); choose(); }
  };
  // Without the space before the note, the visible text would run together and no longer match the label.
  return html`<g class=${`node ${node.state} ${node.is_self ? "self" : ""} ${isChosen ? "chosen" : ""}`} tabindex="0" role="button"
      aria-label=${`${node.node_id}${note && ", " + note}`} aria-pressed=${isChosen ? "true" : "false"} onClick=${choose} onKeyDown=${press}>
    ${node.state === "reachable" ? html`<circle cx=${x} cy=${y} r=${r} />` : html`<rect x=${x - r} y=${y - r} width=${2 * r} height=${2 * r} />`}
    <text x=${x} y=${y + r + (isDense ? 12 : 17)}>${name}</text>
    ${note && (!isDense || node.is_self) && html`<text class="note" x=${x} y=${y + r + (isDense ? 24 : 33)}>${` ${note}`}</text>`}
  </g>`;
}

function Picture({ nodes, reasons, chosen, choose }) {
  const { islands, width, height, isDense } = useMemo(() => layout(nodes), [nodes]);
  const places = new Map(islands.flatMap(island => island.places.map(place => [place.node.node_id, place])));
  const start = isDense ? commonStart(nodes.map(node => node.node_id)) : "";
  const links = [];
  for (const from of places.values()) {
    for (const link of from.node.links) {
      const to = places.get(link.peer);
      // Both ends report a link. That of this node wins, because a hub tells a leaf no measurements. Links to nodes that have stopped mean nothing.
      const isOther = to?.node.links.some(other => other.peer === from.node.node_id) && !from.node.is_self && (to.node.is_self || link.peer < from.node.node_id);
      if (!to || isOther || from.node.state === "left" || to.node.state === "left") continue;
      const other = from.node.is_self ? to : to.node.is_self ? from : undefined;
      const isDim = chosen && chosen !== from.node.node_id && chosen !== link.peer;
      links.push(html`<${Link} key=${from.node.node_id + " " + link.peer} from=${from} to=${to} link=${link} isDense=${isDense} isDim=${isDim}
        reason=${other && reasons.get(other.node.node_id)} />`);
    }
  }
  return html`
    ${start && html`<p class="faint">All names begin with <code>${start}</code>.</p>`}
    <svg class=${`mesh ${isDense ? "dense" : ""}`} width=${width + 20} viewBox=${`-10 -10 ${width + 20} ${height + 20}`} role="group" aria-label="Nodes and their connections">
      ${islands.length > 1 && islands.map(island => html`<ellipse class="island" cx=${island.x} cy=${island.y} rx=${island.width - 4} ry=${island.height - 4} />`)}
      ${links}
      ${[...places.values()].map(place => html`<${Node} key=${place.node.node_id} place=${place} start=${start} isDense=${isDense}
        isChosen=${chosen === place.node.node_id} choose=${() => choose(chosen === place.node.node_id ? undefined : place.node.node_id)} />`)}
    </svg>`;
}

function Details({ node }) {
  const state = { reachable: "reachable", unreachable: `unreachable since ${moment(node.unreachable_since)}`, left: `stopped at ${moment(node.since)}` };
  return html`<section class="panel"><h2>${node.node_id}</h2>
    <dl><dt>State</dt><dd>${state[node.state]}</dd><dt>Version</dt><dd>${node.version}</dd><dt>Role</dt><dd>${node.role}</dd>
    ${node.uptime_secs !== null && html`<dt>Running for</dt><dd>${span(node.uptime_secs)}</dd>`}
    <dt>Connections</dt><dd>${node.links.map(link => `${link.peer} (${link.state === "up" ? quality(link) || "up" : link.state})`).join(", ") || "none"}</dd></dl></section>`;
}

function load({ distance, link }) {
  if (!link) return distance;
  const hasBacklog = link.bytes_left >= 1000;
  return [distance, link.standby && "on standby", link.bytes_per_sec && `${size(link.bytes_per_sec)}/s`, hasBacklog && `${size(link.bytes_left)} to send`,
    hasBacklog && link.ms_left && `about ${span(link.ms_left / 1000)} left`].filter(Boolean).join(", ");
}

/** Lists the links of this node, if a peer is far. */
function Loads({ peers }) {
  return peers.some(peer => peer.link) && html`<section class="panel"><h2>Links of this node</h2>
    <dl>${peers.filter(peer => peer.distance).map(peer => html`<dt>${peer.name}</dt><dd>${load(peer)}</dd>`)}</dl></section>`;
}

const names = event => event.count > event.nodes.length ? `${event.nodes.join(", ")} and ${event.count - event.nodes.length} more` : event.nodes.join(", ");

function sentence(event) {
  switch (event.type) {
    case "partition": return `Partition: ${names(event)} became unreachable`;
    case "healed": return `Healed: ${names(event)} reachable again after ${span(event.after_ms / 1000)}`;
    case "peer": return event.state === "connected" ? `Connected to ${event.peer}` : `Connection to ${event.peer} ended: ${event.reason}`;
    default: return { reachable: event.after_ms ? `${event.node} came back` : `${event.node} joined`, unreachable: `${event.node} became unreachable`, left: `${event.node} stopped` }[event.state];
  }
}

/** Returns whether the event of a partition, or of its end, says the same. */
const isCovered = event => event.type === "node" && (event.state === "unreachable" || event.after_ms !== undefined);

function Timeline({ events, asOf }) {
  // By the clock of the node.
  const now = new Date(asOf);
  const at = event => Math.min(994, 1000 * (1 - (now - new Date(event.at)) / HOUR_MS));
  const marks = events.filter(event => event.type !== "peer");
  const splits = [];
  for (const event of marks) {
    if (event.type === "partition") splits.push({ from: at(event), to: 1000, left: event.count });
    if (event.type === "healed") {
      const split = splits.findLast(split => split.to === 1000);
      if (split) split.to = at(event);
    }
  }
  return html`<section><h2>Last hour</h2>
    <svg class="timeline" viewBox="0 0 1000 46" role="img" aria-label=${`${count(splits.length, "partition")} in the last hour`}>
      ${[60, 45, 30, 15, 0].map(minutes => html`<text x=${Math.min(985, Math.max(28, 1000 * (1 - minutes / 60)))} y="44">${minutes ? `−${minutes} min` : "now"}</text>`)}
      <line x1="0" y1="18" x2="1000" y2="18" />
      ${splits.map(split => html`<rect class="split" x=${split.from} y="8" width=${Math.max(4, split.to - split.from)} height="20" />`)}
      ${marks.map(event => html`<circle class=${event.type} cx=${at(event)} cy="18" r="4"><title>${time(event.at)} ${sentence(event)}</title></circle>`)}
    </svg>
    <ul class="events">${events.filter(event => !isCovered(event)).reverse().slice(0, 30).map(event => html`<li><time>${time(event.at)}</time> ${sentence(event)}</li>`)}</ul>
    ${!events.length && html`<p class="faint">Nothing has happened in the last hour.</p>`}</section>`;
}

export function Mesh({ state: sync }) {
  const [topology, error, again] = usePoll("/topology", 1000);
  const [past] = usePoll("/topology/events", 2000);
  const [node, , askNode] = usePoll("/node", 2000);
  const [chosen, choose] = useState();
  if (!topology) return html`<${Problem} error=${error} />`;
  const reasons = new Map((sync?.peers ?? []).filter(peer => peer.reason).map(peer => [peer.name, peer.reason]));
  const { formation, nodes } = topology;
  const isOnline = node?.online !== false;
  const change = async () => {
    await call("PUT", "/network", { online: !isOnline });
    askNode();
    again();
  };
  const question = `Cut the network of ${node?.node_id ?? "this node"}? It stops syncing with all other nodes, for all its users, until you connect it again or restart it.`;
  const lost = formation.unreachable ? `, ${formation.unreachable} unreachable` : "";
  return html`
    <div class="bar"><h1>${count(formation.known - formation.left, "node")}${lost}</h1>
      ${!isOnline && html`<${Action} run=${change} class="primary">Connect this node again<//>`}</div>
    <${Problem} error=${error} />
    ${!isOnline && html`<p class="notice" role="status">This node is offline, because someone has cut its network here. You can still edit documents, both here and on the other nodes.</p>`}
    ${sync && html`<p role="status" class=${sync.in_sync ? "" : "behind"}>${sync.summary[0].toUpperCase() + sync.summary.slice(1)}.</p>`}
    ${sync?.clock && html`<p class="notice" role="status">Wrong clock: ${sync.clock.warning}.</p>`}
    <${FleetLink} />
    <${Picture} nodes=${nodes} reasons=${reasons} chosen=${chosen} choose=${choose} />
    ${nodes.filter(node => node.node_id === chosen).map(node => html`<${Details} node=${node} />`)}
    <${AbsentPeers} peers=${sync?.absent_peers ?? []} />
    <${Loads} peers=${sync?.peers ?? []} />
    <${Risks} blobs=${sync?.blobs} />
    <${Timeline} events=${past?.events ?? []} asOf=${topology.as_of} />
    ${isOnline && html`<section class="hazard"><div><h2>Simulate a partition</h2><p>This node stops syncing with all others, for all its users, until you connect it again.</p></div>
      <${Action} run=${change} ask=${question} class="danger">Cut the network of this node<//></section>`}
    <${Command} path="/topology" /><${Command} path="/sync" />`;
}
