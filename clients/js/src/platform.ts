// What differs between browsers and Node.

/** Values by key. `undefined` deletes a key. */
export type Writes = Map<string, unknown>;

/** A value is bytes or JSON, and reads back the same from every storage. See `storage/contract.ts`. */
export interface Storage {
  /** For a key that ends with a slash, returns all keys with this prefix in their order, each without its table, and with its value. */
  read(keys: string[]): Promise<unknown[]>;
  /** Reads some keys and writes the result of `change`, in one durable transaction. If that rejects, nothing of it remains. */
  transact(keys: string[], change: (values: unknown[]) => Writes): Promise<void>;
  close(forget: boolean): Promise<void>;
  /** Called when the browser has closed the storage, and may have deleted it. */
  onLoss?: () => void;
}

export const withoutTable = (key: string) => key.slice(key.indexOf('/') + 1);

export interface Platform {
  storage: Storage;
  socket(url: string): WebSocket;
  /** Returns how many more bytes of prefetched files the storage can take, and still have room for edits. */
  spareBytes(): Promise<number>;
  /** Reaches the other tabs with this copy. */
  tabs?: BroadcastChannel;
  /** Runs `sync` whenever this tab syncs for all, until `closed`. */
  lead(closed: AbortSignal, sync: (ended: AbortSignal) => Promise<void>): Promise<void>;
}
