// Opening a login link needs no code, because `open` takes the token from the address.

import type { Status } from 'peat-mesh';
import { type SubmitEvent, useState } from 'react';
import { mesh } from './mesh';

function problemOf({ user, error, errorCode, loginError }: Status) {
  if (errorCode === 'offline') return 'You are offline. Logging in needs a connection.';
  if (loginError) return `${user ? 'Reason' : 'Your login link doesn’t work'}: ${loginError}.`;
  return errorCode === 'login' ? null : error;
}

export function Login({ status }: { status: Status }) {
  const [failure, setFailure] = useState<string>();

  // An installed app has no address bar, so people can also paste their link.
  function logIn(event: SubmitEvent<HTMLFormElement>) {
    event.preventDefault();
    const link = String(new FormData(event.currentTarget).get('link')).trim();
    event.currentTarget.reset();
    setFailure(undefined);
    mesh.login(link).catch((error: Error) => setFailure(`Your login link doesn’t work: ${error.message}.`));
  }

  const problem = failure ?? problemOf(status);
  return (
    <main className="login card">
      <img src="/icon.svg" alt="" width="56" height="56" />
      <h1>{status.user ? 'Your login has ended' : 'Log in to Inspections'}</h1>
      <p>
        {status.user
          ? 'Ask for a new login link. Your unsent edits are kept on this device.'
          : 'Open the login link that you were given, or paste it here.'}
      </p>
      <form onSubmit={logIn}>
        <label>
          Login link <input name="link" required autoComplete="off" />
        </label>
        <button className="primary">Log in</button>
      </form>
      {problem && <p role="alert" className="notice bad">{problem}</p>}
      {import.meta.env.DEV && <small><code>npm run dev</code> prints a link for each test user.</small>}
    </main>
  );
}
