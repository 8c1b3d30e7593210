// Channels between tabs, and what a frozen tab needs of them.
//
// Chromium delivers messages even to a frozen tab, but nothing else. If such a tab reacts by reading the copy, its transaction
// never ends, and blocks the writes of all other tabs.

/** While this tab is frozen, the deliveries that wait for it to resume. */
let postponed: (() => void)[] | undefined;

function onFreeze(): void {
  postponed ??= [];
}

function onResume(): void {
  const deliveries = postponed;
  postponed = undefined;
  deliveries?.forEach((deliver) => deliver());
}

/** Opens a channel that delivers no messages while this tab is frozen. */
export function openChannel(name: string): BroadcastChannel {
  const channel = new BroadcastChannel(name);
  globalThis.document?.addEventListener('freeze', onFreeze);
  globalThis.document?.addEventListener('resume', onResume);
  channel.addEventListener('message', (event) => {
    if (!postponed) return;
    event.stopImmediatePropagation();
    postponed.push(() => channel.dispatchEvent(new MessageEvent('message', { data: event.data })));
  });
  return channel;
}

/**
 * Holds back the messages with changed keys, at which a frozen tab with an older version of the package would read the copy.
 * Returns a function that sends them, and ends this.
 */
export function holdChanges(channel: BroadcastChannel): () => void {
  const [post, keys] = [channel.postMessage, new Set<string>()];
  channel.postMessage = (message: unknown): void => {
    if (Array.isArray(message)) message.forEach((key) => keys.add(key));
    else post.call(channel, message);
  };
  return () => {
    channel.postMessage = post;
    if (keys.size) channel.postMessage([...keys]);
  };
}
