// A process or worker thread that opens and closes a copy when lock.test.js tells it to, and replies with the outcome.

import processes from 'node:child_process';
import { syncBuiltinESMExports } from 'node:module';
import { Server } from 'node:net';
import { createInterface } from 'node:readline';
import { isMainThread } from 'node:worker_threads';
import { interceptFiles } from './file-steps.js';

let storage;
const commands = {
  async open({ client, place }) {
    storage = await (await import(`${client}/dist/journal.js`)).openJournal(place);
  },
  close: () => storage.close(false),
  /** Imitates a system without the `flock` program. */
  hideFlock() {
    const { spawn } = processes;
    processes.spawn = (_, ...rest) => spawn('/missing/flock', ...rest);
    syncBuiltinESMExports();
  },
  /** Imitates a file system that has neither locks nor sockets. */
  forbidSockets() {
    commands.hideFlock();
    const { listen } = Server.prototype;
    Server.prototype.listen = function (options) {
      if (options.path.startsWith('\0')) return listen.call(this, options);
      process.nextTick(() => this.emit('error', Object.assign(new Error('not supported'), { code: 'EPERM' })));
      return this;
    };
  },
  /** Ends this process or thread without any cleanup, after it has made some more changes to files. */
  dieAfter({ steps }) {
    interceptFiles((call) => call().finally(() => steps-- || (isMainThread ? process.kill(process.pid, 'SIGKILL') : process.exit())));
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const { command, ...parameters } = JSON.parse(line);
  console.log(await Promise.resolve(commands[command](parameters)).then(() => 'done', ({ message }) => message));
}
