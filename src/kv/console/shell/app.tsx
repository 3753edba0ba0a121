/** Shows the login form or the console, and ends the session when its token is no longer accepted. */
import { useEffect, useMemo, useState } from 'preact/hooks';
import { hasCode } from '../../client/errors.js';
import { useQuery } from '../lib/query.js';
import { connect, SessionContext } from '../lib/session.js';
import { Button } from '../ui/controls.js';
import { Loaded } from '../ui/states.js';
import { Frame } from './frame.js';
import { Login, Splash } from './login.js';

/** In session storage, the token survives a reload but not the tab, and no request carries it implicitly. */
const TOKEN_KEY = 'quorate.token';
/** Set by the node. Probing for it would put a denial in the audit log on every visit. */
const loginRequired = document.documentElement.hasAttribute('data-login');

export function App() {
  const [token, setToken] = useState(() => sessionStorage.getItem(TOKEN_KEY));
  const [rejected, setRejected] = useState(false);
  const logIn = (accepted: string) => {
    sessionStorage.setItem(TOKEN_KEY, accepted);
    setToken(accepted);
  };
  const logOut = (wasRejected: boolean) => {
    sessionStorage.removeItem(TOKEN_KEY);
    setToken(null);
    setRejected(wasRejected);
  };
  if (token === null && (loginRequired || rejected)) return <Login rejected={rejected} onLogin={logIn} />;
  return <Connected token={token} onEnd={logOut} />;
}

function Connected({ token, onEnd }: { token: string | null; onEnd(rejected: boolean): void }) {
  const client = useMemo(() => connect(token), [token]);
  const identity = useQuery((options) => client.admin.whoami(options));
  const logOut = () => onEnd(false);
  useEffect(() => {
    if (hasCode(identity.error, 'unauthenticated')) onEnd(true);
  }, [identity.error, onEnd]);
  if (identity.data === undefined) {
    return (
      <Splash>
        <Loaded query={identity} what="the console">
          {() => null}
        </Loaded>
        {token && identity.error && <Button onClick={logOut}>Use another token</Button>}
      </Splash>
    );
  }
  return (
    <SessionContext value={{ ...identity.data, client }}>
      <Frame onLogout={logOut} />
    </SessionContext>
  );
}
