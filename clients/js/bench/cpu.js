// The CPU time of a group of processes on Linux.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';

/** Time between two samples. A thread that ends takes along what it has used since the last one. */
const SAMPLE_MS = 250;
/** Quiet processes use less than this share of a core. */
const QUIET_SHARE_MAX = 0.03;
/** Longest wait for quiet. */
const BUSY_MS_MAX = 600_000;

/**
 * Calls `read` for each process or thread in a folder of /proc, unless it ends meanwhile.
 * @param {string} folder
 * @param {(path: string) => void} read
 */
function forEachTask(folder, read) {
  for (const name of readdirSync(folder).filter(Number)) {
    try {
      read(`${folder}/${name}`);
    } catch (error) {
      if (error.code !== 'ENOENT' && error.code !== 'ESRCH') throw error;
    }
  }
}

/** @param {string} path */
const groupOf = (path) => readFileSync(`${path}/stat`, 'latin1').split(') ').at(-1).split(' ')[2];

/**
 * Measures the process group of `pid`. It adds up threads, because /proc has their time in nanoseconds, and that of a process in ticks of 10 ms.
 * @param {number} pid
 */
export function startMeter(pid) {
  const group = groupOf(`/proc/${pid}`);
  assert.notEqual(group, groupOf('/proc/self'), 'the browser has no process group of its own');
  /** @type {Map<string, number>} */
  const threadNs = new Map();

  function usedMs() {
    forEachTask('/proc', (path) => {
      if (groupOf(path) === group) forEachTask(`${path}/task`, (thread) => threadNs.set(thread, parseInt(readFileSync(`${thread}/schedstat`, 'latin1'))));
    });
    return [...threadNs.values()].reduce((sum, ns) => sum + ns, 0) / 1e6;
  }

  assert.ok(usedMs() > 0, 'this kernel has no schedstat; use one with CONFIG_SCHED_INFO');
  const timer = setInterval(usedMs, SAMPLE_MS).unref();
  return {
    usedMs,
    /**
     * Waits until the processes have been quiet for some time, and returns the CPU time at its end.
     * @param {number} quietMs
     */
    async quiet(quietMs) {
      const samples = [usedMs()];
      for (const end = performance.now() + BUSY_MS_MAX; performance.now() < end; ) {
        await pause(SAMPLE_MS);
        samples.unshift(usedMs());
        if (samples[0] - samples[Math.ceil(quietMs / SAMPLE_MS)] < QUIET_SHARE_MAX * quietMs) return samples[0];
      }
      throw new Error(`the browser is still busy after ${BUSY_MS_MAX} ms`);
    },
    stop: () => clearInterval(timer),
  };
}
