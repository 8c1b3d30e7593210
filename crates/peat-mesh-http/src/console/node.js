// This node: its checks, its addresses, and its measurements.
import { html, useRef } from "./preact.js";
import { text } from "./api.js";
import { usePoll } from "./hooks.js";
import { Command, Problem, span } from "./parts.js";
import { Space } from "./space.js";

/** Returns the values of metrics without labels, and their descriptions. */
function read(metrics) {
  const found = {}, help = {};
  for (const line of metrics.split("\n")) {
    const description = line.match(/^# HELP (\S+) (.*)/);
    if (description) help[description[1]] = description[2];
    const value = line.match(/^(peat_\w+) (\S+)$/);
    if (value) found[value[1]] = Number(value[2]);
  }
  return { found, help };
}

export function NodeView() {
  const [node, error] = usePoll("/node", 2000);
  const [ready] = usePoll("/ready", 2000);
  const [metrics, metricsError] = usePoll("/metrics", 2000, text);
  const [settings] = usePoll("/settings", 60_000);
  const [log] = usePoll("/log", 2000);
  const last = useRef({});
  const { found, help } = read(metrics ?? "");
  const rate = name => {
    const old = last.current[name];
    const now = Date.now();
    if (!old || old.value !== found[name] || now - old.at > 4000) {
      last.current[name] = { value: found[name], at: now, rate: old ? Math.max(0, (found[name] - old.value) / ((now - old.at) / 1000)) : 0 };
    }
    return last.current[name].rate;
  };
  return html`<h1>${node?.node_id ?? "Node"}</h1><${Problem} error=${error} />
    ${ready && html`<section><h2>${ready.ready ? "Ready" : "Not ready"}</h2><ul class="checks">${ready.checks.map(check => html`<li key=${check.name} class=${check.ok ? "" : "behind"}><b>${check.ok ? "✓" : "✗"} ${check.name}</b> ${check.detail}</li>`)}</ul></section>`}
    <${Space} />
    ${node && html`<section><h2>Identity</h2><dl><dt>Version</dt><dd>${node.version}</dd><dt>Running for</dt><dd>${span(node.uptime_secs)}</dd><dt>Endpoint id</dt><dd><code>${node.endpoint_id}</code></dd>
      <dt>Device id</dt><dd><code>${node.device_id}</code></dd><dt>UDP addresses</dt><dd>${node.addresses.join(", ")}</dd></dl></section>`}
    <section><h2>Log</h2><pre class="log" tabindex="0" role="log" aria-label="Newest lines of the log">${[...(log?.lines ?? [])].reverse().join("\n")}</pre></section>
    ${settings?.settings.length > 0 && html`<section><h2>Settings</h2><div class="scroll" tabindex="0" role="region" aria-label="Settings"><table><thead><tr><th>variable</th><th>value</th><th>source</th></tr></thead><tbody>
      ${settings.settings.map(one => html`<tr key=${one.name}><td><code>${one.name}</code></td><td class=${one.source === "default" ? "faint" : ""}>${one.value}</td><td>${one.source}</td></tr>`)}</tbody></table></div></section>`}
    <section><h2>Metrics</h2><${Problem} error=${metricsError} />
      <div class="scroll" tabindex="0" role="region" aria-label="Metrics"><table><thead><tr><th>metric</th><th>value</th><th>per second</th></tr></thead><tbody>
      ${Object.entries(found).map(([name, value]) => html`<tr key=${name}><td title=${help[name] ?? help[name.replace(/_total$/, "")]}><code>${name}</code></td><td>${value.toLocaleString()}</td><td>${name.endsWith("_total") ? rate(name).toFixed(1) : ""}</td></tr>`)}</tbody></table></div></section>
    <${Command} path="/ready" /><${Command} path="/space" /><${Command} path="/node" /><${Command} path="/metrics" /><${Command} path="/log" /><${Command} path="/settings" />`;
}
