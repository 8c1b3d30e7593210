// Shows what is on its way between this device and a node, and what that node cannot provide.

import type { Status } from 'peat-mesh';

const wordsOf = (collection: string) => collection.replaceAll('-', ' ');

/** Without a total, the bar only shows that something happens. */
function Bar({ label, done, total }: { label: string; done: number; total: number | null }) {
  return <label className="row">{label}<progress className="grow" {...(total ? { value: done, max: total } : {})} /></label>;
}

export function Progress({ status: { node, syncing = [], uploads = [], missing = [] } }: { status: Status }) {
  const sentBytes = uploads.reduce((sum, { sent }) => sum + sent, 0);
  const totalBytes = uploads.reduce((sum, { file }) => sum + file.size, 0);
  return (
    <>
      {syncing.map(({ collection, done, total }) => <Bar key={collection} label={`Loading ${wordsOf(collection)}`} done={done} total={total} />)}
      {node && uploads.length > 0 && <Bar label={uploads.length > 1 ? `Sending ${uploads.length} photos` : 'Sending a photo'} done={sentBytes} total={totalBytes} />}
      {missing.map((collection) => <p key={collection}>The {wordsOf(collection)} will load when the office is in reach.</p>)}
    </>
  );
}
