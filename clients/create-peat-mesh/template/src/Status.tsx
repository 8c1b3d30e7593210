import type { ErrorCode, Status } from 'peat-mesh';
import { useEffect, useState } from 'react';

const PROBLEMS: Partial<Record<ErrorCode, string>> = {
  full: 'The server is full. Your edits are kept on this device.',
  node: 'The server isn’t ready. Your edits are kept on this device.',
  storage: 'This device can’t save your work. Free some space, and reload the app.',
};

function summarize({ node, errorCode, upToDate, waiting, refusedDocuments, prefetch }: Status) {
  if (!node) return { tone: 'warn', text: waiting > 0 ? `Offline, ${waiting} unsent` : 'Offline' };
  if (refusedDocuments.length > 0) return { tone: 'bad', text: `${refusedDocuments.length} not saved` };
  if (errorCode === 'denied' || errorCode === 'collection') return { tone: 'bad', text: 'Incomplete' };
  if (waiting > 0 || !upToDate) return { tone: '', text: 'Syncing' };
  if (prefetch && !prefetch.complete) return { tone: '', text: `${prefetch.done} of ${prefetch.total} photos` };
  return { tone: 'good', text: 'Up to date' };
}

export function SyncStatus({ status }: { status: Status }) {
  const { tone, text } = summarize(status);
  return <span role="status" className={`badge ${tone}`}>{text}</span>;
}

/** Shows what the person has to know. Being offline is normal, so it doesn't count as a problem. */
export function Problems({ status: { error, errorCode, loginEnds, prefetch } }: { status: Status }) {
  // An edit throws if the device can't store it. Handling that here covers every edit in the app.
  const [failure, setFailure] = useState<string>();
  useEffect(() => {
    const show = ({ reason }: PromiseRejectionEvent) => setFailure(String(reason?.message ?? reason));
    addEventListener('unhandledrejection', show);
    return () => removeEventListener('unhandledrejection', show);
  }, []);

  return (
    <>
      {errorCode && errorCode !== 'offline' && (
        <p role="alert" className="notice warn">{PROBLEMS[errorCode] ?? `There is a problem: ${error}.`}</p>
      )}
      {loginEnds && (
        <p className="notice warn">
          Your login ends on {new Date(loginEnds).toLocaleDateString()}. Ask for a new login link.
        </p>
      )}
      {prefetch?.stopped && <p className="notice warn">Some photos don’t fit on this device, and need a connection.</p>}
      {failure && (
        <div role="alert" className="notice bad">
          <p>That didn’t work: {failure}</p>
          <button onClick={() => setFailure(undefined)}>Close</button>
        </div>
      )}
    </>
  );
}
