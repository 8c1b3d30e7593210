// The entry for Node.

import Socket from 'ws';
import { openJournal } from './journal.js';
import { checked, start } from './mesh.js';
import type { Client, Options } from './types.js';

export * from './types.js';

export async function open(options: Options): Promise<Client> {
  const settings = checked(options);
  return start(settings, {
    storage: await openJournal(settings.name),
    socket: (url) => new Socket(url) as unknown as WebSocket,
    lead: (closed, sync) => sync(closed),
  });
}
