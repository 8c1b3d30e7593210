// The app's data, and the copy of it on this device.

import { type File, open } from 'peat-mesh';
import { afterSaving } from './saving';

/** Make new fields optional, because existing documents don't have them. */
export interface Inspection {
  title: string;
  score?: number;
  notes?: string;
  photos?: File[];
  approved?: boolean;
}

export const mesh = await open({
  // `npm run fresh` changes this name, so that the app starts with an empty copy.
  name: import.meta.env.PEAT_MESH_COPY,
  nodes: [location.origin],
  // The collections that are available offline, each with a filter. 'true' keeps every document.
  keep: { inspections: 'true' },
  // Download photos before anyone looks at them, so that they are available offline too.
  prefetch: { maxBytes: 200 * 1024 * 1024 },
  // Send what was typed offline as one edit, instead of one edit for each letter.
  joinEdits: true,
  conflicts: true,
});

export const inspections = mesh.collection<Inspection>('inspections');

// Hot reloading runs this module again, so close the connection of the previous run.
if (import.meta.hot) {
  const previous = import.meta.hot.data.mesh;
  import.meta.hot.data.mesh = mesh;
  if (previous) afterSaving(() => previous.close());
}
