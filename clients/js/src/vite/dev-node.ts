// The development node of an app. When Vite restarts, it creates the new server before it closes the old one, so both share a node.

import { startChild, type Child } from '../child/process.js';

/** What `peat-mesh-node dev --child` prints once it serves, and again whenever the users change. */
export interface Report {
  url: string;
  /** An admin's login link for the console. */
  console: string;
  /** Changes when the node starts over. */
  id: string;
  folder: string;
  users: { name: string; roles: string[]; token: string }[];
}

export interface Listener {
  onUsers(): void;
  /** The node has ended although a server still uses it. */
  onDeath(cause: string): void;
}

export interface DevNode {
  /** Returns the latest report. */
  report(): Report;
  /** Stops the node unless another server uses it. Further calls only wait for the same result. */
  release(): Promise<void>;
}

interface Shared {
  child: Promise<Child<Report>>;
  latest?: Report;
  listeners: Set<Listener>;
  stopped?: Promise<void>;
}

// A restart can evaluate this module again, because Vite may bundle it with the config.
const KEY = Symbol.for('peat-mesh/vite');
const holder = globalThis as { [KEY]?: { nodes: Map<string, Shared>; startedIn: Set<string> } };
const { nodes, startedIn } = (holder[KEY] ??= { nodes: new Map<string, Shared>(), startedIn: new Set<string>() });

/** Returns the node that runs in the folder `root`, and starts it if necessary. */
export async function useNode(root: string, program: string, listener: Listener): Promise<DevNode> {
  // A node that is stopping still locks its folder.
  const stopped = nodes.get(root)?.stopped;
  if (stopped) await stopped;
  const shared = nodes.get(root) ?? start(root, program);
  shared.listeners.add(listener);
  const child = await shared.child;
  return {
    report: () => shared.latest ?? child.report,
    async release() {
      shared.listeners.delete(listener);
      if (shared.listeners.size === 0) await (shared.stopped ??= child.close());
    },
  };
}

function start(root: string, program: string): Shared {
  // The arguments outlive a restart of Vite, which must not delete the data again.
  const fresh = process.argv.includes('--fresh') && !startedIn.has(root);
  startedIn.add(root);
  const child = startChild<Report>({
    program,
    words: fresh ? ['dev', '--fresh'] : ['dev'],
    tooOld: 'is too old to have the command `dev`',
    cwd: root,
    onReport(report) {
      const isFirst = !shared.latest;
      shared.latest = report;
      if (!isFirst) for (const listener of shared.listeners) listener.onUsers();
    },
  });
  const shared: Shared = { child, listeners: new Set() };
  nodes.set(root, shared);
  child.then(
    ({ ended }) =>
      ended.then((cause) => {
        nodes.delete(root);
        for (const listener of shared.listeners) listener.onDeath(cause);
      }),
    // The caller reports this failure.
    () => nodes.delete(root),
  );
  return shared;
}
