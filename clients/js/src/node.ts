// The entry for Node.

import Socket from 'ws';
import { openJournal } from './journal.js';
import { checked, start } from './mesh.js';
import { spareBytesIn } from './prefetch/disk-space.js';
import type { Mesh, Options } from './types.js';

export * from './types.js';

export async function open(options: Options): Promise<Mesh> {
  const settings = checked(options);
  return start(settings, {
    storage: await openJournal(settings.name),
    socket: (url) => new Socket(url) as unknown as WebSocket,
    spareBytes: () => spareBytesIn(settings.name),
    lead: (closed, sync) => sync(closed),
  });
}
