// The frame of both pages: who is logged in, the connection, and the edits that are not saved.

import { type ErrorCode, Offline, type Status } from 'peat-mesh';
import { useStatus } from 'peat-mesh/react';
import { createRoot } from 'react-dom/client';
import { Dispatcher } from './dispatcher';
import { Driver } from './driver';
import { Icon } from './icon';
import { isDispatcher, mesh } from './mesh';
import { Progress } from './progress';
import { Refused } from './refused';
import { nameOf } from './words';

const ERRORS: Partial<Record<ErrorCode, string>> = {
  offline: 'Keep working. Your edits will be sent later.',
  login: 'Ask the office for a new login link. Your edits are kept.',
  behind: 'Some edits wait until the truck and the office are in touch again.',
  node: 'The server is not ready. Your edits are kept.',
  full: 'The server is full. Your edits are kept.',
  storage: 'This device cannot save your work. Reload the page.',
};

function Connection({ status: { node, upToDate, needsLogin, waiting } }: { status: Status }) {
  const text = needsLogin ? 'Login needed' : !node ? 'Offline' : upToDate ? 'Up to date' : 'Catching up';
  return <span role="status" className={upToDate ? 'badge good' : 'badge warn'}>{text}{waiting > 0 && ' · unsent work'}</span>;
}

function App() {
  const status = useStatus(mesh);
  if (!status) return null;
  if (!status.user) return <main><h1>Field service</h1><p role="status" className="empty">Open your login link.</p></main>;
  return (
    <>
      <header className="row">
        <Icon name="truck" />
        <strong className="wide-only">Field service ·</strong>
        <span className="grow">{nameOf(status.user)}</span>
        <Connection status={status} />
        <button onClick={mesh.logout}>Log out</button>
      </header>
      <main>
        <div className="pinned stack">{status.refusedDocuments.map((refusal) => <Refused key={refusal.id} refusal={refusal} />)}</div>
        {isDispatcher ? <Dispatcher /> : <Driver />}
      </main>
      <footer className="stack">
        <Progress status={status} />
        {status.errorCode && <p title={status.error!}>{ERRORS[status.errorCode] ?? status.error}</p>}
      </footer>
    </>
  );
}

// An edit rejects if the device cannot store it. A handover, and a decision on a conflict, also need a node that agrees.
addEventListener('unhandledrejection', (event) => {
  if (!(event.reason instanceof Offline)) return alert(`That did not work: ${event.reason.message}`);
  event.preventDefault();
  alert('This needs a connection. Try again later.');
});
navigator.serviceWorker?.register('/worker.js').catch(console.warn);
createRoot(document.getElementById('app')!).render(<App />);
