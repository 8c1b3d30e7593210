// Local sockets that only show that their owner is alive. The kernel accepts connections for an owner that is paused.

import { once } from 'node:events';
import * as fs from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { codeOf } from './errors.js';

/** Node.js silently cuts off a longer path of a socket. */
const PATH_BYTES_MAX = 100;
/** On Windows, a connection to the pipe of a paused process waits instead of failing. */
const PIPE_WAIT_MS_MAX = 2_000;

/** Listens without keeping the process alive, and returns a function that stops listening. */
export async function listen(address: string): Promise<() => Promise<void>> {
  const server = createServer((socket) => socket.destroy()).unref();
  // Without `exclusive`, the primary process of a cluster would own the socket.
  await once(server.listen({ path: address, exclusive: true }), 'listening');
  // A connection that cannot be accepted, as when the process is out of file descriptors, must not end the process.
  server.on('error', () => {});
  return () => new Promise((resolve) => server.close(() => resolve()));
}

export function isListening(address: string): Promise<boolean> {
  const socket = connect({ path: address });
  return new Promise<boolean>((resolve, reject) => {
    if (process.platform === 'win32') socket.setTimeout(PIPE_WAIT_MS_MAX, () => resolve(true));
    socket.on('connect', () => resolve(true)).on('error', (error) => {
      const code = codeOf(error);
      // A reset means that the owner closed the socket while this connection was waiting.
      if (code === 'ECONNREFUSED' || code === 'ENOENT' || code === 'ECONNRESET') resolve(false);
      // Earlier contenders have filled the backlog of a paused owner.
      else if (code === 'EAGAIN') resolve(true);
      else reject(error);
    });
  }).finally(() => socket.destroy());
}

/** Calls `use` with an address for a socket in a folder, however long the folder's path is. Only for Linux. */
export async function withAddress<T>(folder: string, name: string, use: (address: string) => Promise<T>): Promise<T> {
  const path = join(folder, name);
  if (Buffer.byteLength(path) <= PATH_BYTES_MAX) return use(path);
  const handle = await fs.open(folder);
  try {
    const shortcut = `/proc/self/fd/${handle.fd}`;
    // Otherwise, a system without /proc would take a living socket for a missing one.
    await fs.access(shortcut).catch((cause) => {
      throw new Error(`cannot reach the lock ${path} because its path is too long; mount /proc, or use a shorter path`, { cause });
    });
    return await use(join(shortcut, name));
  } finally {
    await handle.close();
  }
}
