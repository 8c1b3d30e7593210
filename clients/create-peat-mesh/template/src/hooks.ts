import { useState, useSyncExternalStore } from 'react';

function onHashChange(render: () => void) {
  addEventListener('hashchange', render);
  return () => removeEventListener('hashchange', render);
}

/** Returns the id in an address such as `#/<id>`, so that reloads and the Back button work. */
export function useSelectedId(): string | undefined {
  return useSyncExternalStore(onHashChange, () => location.hash.match(/^#\/(\w[\w.:@+=~,-]{0,191})$/)?.[1]);
}

/**
 * Returns the last value that was not `undefined`. A hot reload makes the hooks of peat-mesh read
 * the copy again, and forms would lose their input if they left the page for that moment.
 */
export function useLoaded<T>(value: T | undefined): T | undefined {
  const [last, setLast] = useState(value);
  if (value !== undefined && value !== last) setLast(value);
  return value === undefined ? last : value;
}
