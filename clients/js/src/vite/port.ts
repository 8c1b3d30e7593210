// Keeps Vite on one port. The port is part of each origin, so on another port the links would break and the browser's copies be gone.

import { errorMonitor, type EventEmitter } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { CommonServerOptions, HttpServer, Logger } from 'vite';

export interface Listening {
  /** The dev server and the preview each have their own port. */
  kind: 'server' | 'preview';
  httpServer: HttpServer;
  /** The resolved options, which Vite reads when it starts to listen. */
  options: CommonServerOptions;
  /** What the user has configured, without Vite's defaults. */
  chosen: Pick<CommonServerOptions, 'port' | 'strictPort'>;
  logger: Logger;
}

/** Call this before the server listens. `folder` is the node's folder. */
export function keepPort(folder: string, { kind, httpServer, options, chosen, logger }: Listening): void {
  const file = join(folder, 'app-port');
  const remembered = chosen.port === undefined ? readPorts(file)[kind] : undefined;
  const port = chosen.port ?? remembered;
  if (port !== undefined) Object.assign(options, { port, strictPort: chosen.strictPort ?? true });

  // Vite then fails by itself, but only says that the port is in use.
  (httpServer as EventEmitter).on(errorMonitor, (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EADDRINUSE' || !options.strictPort || remembered === undefined) return;
    logger.error(
      `peat-mesh: port ${remembered} is in use, and the login links and the browser's copies of this app depend on it; ` +
        `stop the program that uses it, or delete ${file} to move the app to a free port`,
    );
  });
  if (port !== undefined) return;
  httpServer.once('listening', () => {
    const ports = { ...readPorts(file), [kind]: (httpServer.address() as AddressInfo).port };
    try {
      writeFileSync(file, `${JSON.stringify(ports)}\n`);
    } catch (error) {
      logger.warn(`peat-mesh: cannot remember the port, so the login links may change: ${(error as Error).message}`);
    }
  });
}

/** A missing or damaged file counts as empty. */
function readPorts(file: string): Record<string, number | undefined> {
  try {
    const entries = Object.entries<number>(JSON.parse(readFileSync(file, 'utf8')));
    return Object.fromEntries(entries.filter(([, port]) => Number.isInteger(port) && port > 0 && port < 2 ** 16));
  } catch {
    return {};
  }
}
