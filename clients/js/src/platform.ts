// What differs between browsers and Node.

/** Values by key. `undefined` deletes a key. */
export type Writes = Map<string, unknown>;

export interface Storage {
  read(keys: string[]): Promise<unknown[]>;
  /** Returns the keys with this prefix in their order, each with its value. */
  list(prefix: string): Promise<[string, unknown][]>;
  /** Reads some keys and writes the result of `change`, in one durable transaction. */
  transact(keys: string[], change: (values: unknown[]) => Writes): Promise<void>;
  close(forget: boolean): Promise<void>;
}

export interface Platform {
  storage: Storage;
  socket(url: string): WebSocket;
  /** Reaches the other tabs with this copy. */
  tabs?: BroadcastChannel;
  /** Runs `sync` whenever this tab syncs for all, until `closed`. */
  lead(closed: AbortSignal, sync: (ended: AbortSignal) => Promise<void>): Promise<void>;
}
