// Keeps track of edits that are still on their way into the device's storage.

let pendingCount = 0;

/** Wrap each edit in this function, so that an update of the app doesn't interrupt it. */
export async function save<T>(edit: Promise<T>): Promise<T> {
  pendingCount++;
  try {
    return await edit;
  } finally {
    pendingCount--;
  }
}

/** Checks once a second, and runs `action` when all edits are stored and `isReady` agrees. */
export function afterSaving(action: () => void, isReady = () => true) {
  const timer = setInterval(() => {
    if (pendingCount > 0 || !isReady()) return;
    clearInterval(timer);
    action();
  }, 1000);
}
