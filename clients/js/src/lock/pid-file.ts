// The lock of older versions of the package: a file with the holder's process id. The holder of the real lock takes this one too, so that the
// versions keep each other out. It ends its id with a line break, which the older versions ignore and never write.

import * as fs from 'node:fs/promises';
import { basename } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { codeOf, inUse, unlessMissing } from './errors.js';

/** An older version creates the file first, and has this long to write its id. */
const WRITE_MS_MAX = 200;
/** The unit of the start times in /proc. */
const TICK_MS = 10;
/** The positions of the state and the start time in /proc/PID/stat, counted from the end of the program's name. */
const STATE_FIELD = 0;
const START_FIELD = 19;

function exists(pid: number): boolean {
  try {
    return pid > 0 && process.kill(pid, 0);
  } catch (error) {
    return codeOf(error) === 'EPERM';
  }
}

/** Returns whether Linux shows that a process has ended, or has only inherited its id from the one that wrote the file. */
async function isNotWriter(pid: number, writtenAtMs: number): Promise<boolean> {
  // This /proc may belong to another PID namespace.
  if ((await fs.readlink('/proc/self')) !== `${process.pid}`) return false;
  const [, title, rest] = /\((.*)\) (.*)/s.exec(await fs.readFile(`/proc/${pid}/stat`, 'utf8'))!;
  const fields = rest!.split(' ');
  if (fields[STATE_FIELD] === 'Z') return true;
  const ageMs = parseFloat(await fs.readFile('/proc/uptime', 'utf8')) * 1000 - Number(fields[START_FIELD]) * TICK_MS;
  // The times alone prove nothing, because a device without a battery sets its clock forward after it has started its programs.
  const program = await fs.readlink(`/proc/${pid}/exe`).catch(() => title!);
  const mayRunPackage = program.startsWith(process.execPath) || /node|electron|bun|deno/i.test(basename(program));
  return !mayRunPackage && Date.now() - ageMs > writtenAtMs;
}

/** Returns whether the older version that wrote the file may still hold it. In doubt it does, because two writers would lose data. */
async function mayHold(pid: number, writtenAtMs: number): Promise<boolean> {
  if (pid !== process.pid) return exists(pid) && !(await isNotWriter(pid, writtenAtMs).catch(() => false));
  // In a container, each start has the same id. Only a file that was written since this start belongs to this process.
  const ageMs = Date.now() - Math.floor(writtenAtMs);
  return ageMs >= 0 && ageMs < process.uptime() * 1000;
}

/** Creates the file, and returns `false` if it exists. */
async function create(path: string, draft: string, content: string): Promise<boolean> {
  try {
    // A link appears together with its content, while an older version would take a file that is still empty for a dead holder's.
    await fs.writeFile(draft, content);
    // Some file systems have no links.
    await fs.link(draft, path).catch(() => fs.writeFile(path, content, { flag: 'wx' }));
    return true;
  } catch (error) {
    if (codeOf(error) !== 'EEXIST') throw error;
    return false;
  } finally {
    await fs.rm(draft, { force: true });
  }
}

/** Takes the file at `path`, using `draft` as a temporary file. Only the holder of the real lock may call this. Returns the release. */
export async function takePidFile(path: string, draft: string): Promise<() => Promise<void>> {
  const own = `${process.pid}\n`;
  const read = () => unlessMissing(fs.readFile(path, 'utf8'));
  // A dead holder's file goes first, which makes room for the new one on a full disk.
  do {
    if ((await read()) === '') await pause(WRITE_MS_MAX);
    const [content, stats] = [await read(), await unlessMissing(fs.lstat(path))];
    // A file with a line break was written by an earlier holder of the real lock, which is therefore dead.
    if (content && stats && !content.endsWith('\n') && (await mayHold(Number(content), stats.mtimeMs))) throw inUse(Number(content), path);
    // An older version may have replaced the file during these checks.
    if (stats && (await read()) === content) await fs.rm(path, { force: true });
  } while (!(await create(path, draft, own)));
  return async () => {
    if ((await read()) === own) await fs.rm(path, { force: true });
  };
}
