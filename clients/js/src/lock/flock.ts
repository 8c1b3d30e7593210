// File locks on Linux, for which Node.js has no call. The `flock` program locks a descriptor that it inherits. The lock belongs to the
// open file rather than to that program, so it lasts until this process or worker thread closes the file or ends.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import type { FileHandle } from 'node:fs/promises';

/** The exit status of `flock` if someone else has the lock, in both util-linux and BusyBox. */
const HELD_STATUS = 1;

/** Returns `false` if the file is locked already. Rejects if the system lacks the program, or the file system lacks locks. */
export async function tryLock(file: FileHandle, mode: 'shared' | 'exclusive'): Promise<boolean> {
  const flags = ['-n', mode === 'shared' ? '-s' : '-x', '3'];
  const child = spawn('flock', flags, { stdio: ['ignore', 'ignore', 'ignore', file.fd], env: { PATH: '/usr/bin:/bin' } });
  const [status] = await once(child, 'exit');
  if (status !== 0 && status !== HELD_STATUS) throw new Error(`flock has ended with status ${status}`);
  return status === 0;
}
