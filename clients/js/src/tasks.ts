// The table of tasks in memory, so that an edit does not read the tasks of all other edits again.

import type { Copy, Entries } from './copy.js';

type Task = Entries<'task'>[number][1];

export class Tasks {
  #all = new Map<string, Task>();
  /** Missing if all tasks must be read. */
  #changed?: Set<string>;
  #reading: Promise<unknown> = Promise.resolve();

  /** Listeners run in the order of their start, so create this before those that call `read`. */
  constructor(
    private copy: Copy,
    signal: AbortSignal,
  ) {
    copy.listen(['task/'], signal, (addresses) => addresses.forEach((address) => this.#changed?.add(address)));
    copy.listen(['epoch/'], signal, this.forget);
  }

  /** A tab can end between a write and its message, so call this now and then. */
  forget = (): void => {
    this.#changed = undefined;
  };

  /** Returns the tasks by address, with all changes before this call. */
  read(): Promise<Entries<'task'>> {
    const result = this.#reading.then(async () => {
      const addresses = this.#changed && [...this.#changed];
      this.#changed = new Set();
      if (!addresses) this.#all = new Map(await this.copy.list('task'));
      else if (addresses.length) (await this.copy.read('task', addresses)).forEach((task, at) => (task ? this.#all.set(addresses[at]!, task) : this.#all.delete(addresses[at]!)));
      return [...this.#all];
    });
    this.#reading = result.catch(this.forget);
    return result;
  }
}
