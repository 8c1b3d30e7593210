import { useStatus } from 'peat-mesh/react';
import { Editor } from './Editor';
import { useLoaded, useSelectedId } from './hooks';
import { List } from './List';
import { Login } from './Login';
import { mesh } from './mesh';
import { Rejected } from './Rejected';
import { Problems, SyncStatus } from './Status';

function logOut() {
  // Unsent edits stay on the device, and are sent when their author logs in again.
  if (confirm('Log out? You will need a login link and a connection to get back in.')) mesh.logout();
}

export function App() {
  const status = useLoaded(useStatus(mesh));
  const id = useSelectedId();
  if (!status) return null;
  const needsLogin = !status.user || status.needsLogin;

  return (
    <>
      {needsLogin && <Login status={status} />}
      {/* The key closes one person's forms when another person logs in. */}
      {status.user && (
        <div key={status.user} hidden={needsLogin}>
          <header>
            <img src="/icon.svg" alt="" width="32" height="32" />
            <h1>Inspections</h1>
            <SyncStatus status={status} />
            <p className="user">
              <strong>{status.user}</strong> <small>{status.roles?.join(', ')}</small>
            </p>
            <button onClick={logOut}>Log out</button>
          </header>
          <div className="notices">
            <Problems status={status} />
            {status.refusedDocuments.map((rejected) => (
              <Rejected key={rejected.id} rejected={rejected} />
            ))}
          </div>
          <main className={id ? 'editing' : undefined}>
            <List selectedId={id} />
            {id ? <Editor key={id} id={id} /> : <p className="empty placeholder">Select or add an inspection.</p>}
          </main>
        </div>
      )}
    </>
  );
}
