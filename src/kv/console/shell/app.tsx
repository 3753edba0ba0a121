/** Shows the login form or the console, and ends the session when its token is no longer accepted. */
import { useEffect, useMemo, useState } from 'preact/hooks';
import { hasCode } from '../../client/errors.ts';
import { confirmLeaving, useGuarded } from '../lib/leave-guard.ts';
import { useQuery } from '../lib/query.ts';
import { connect, LoginPromptContext, SessionContext } from '../lib/session.ts';
import { Button } from '../ui/controls.tsx';
import { Loaded } from '../ui/states.tsx';
import { Frame } from './frame.tsx';
import { Login, LoginPrompt, Splash } from './login.tsx';

/** In session storage, the token survives a reload but not the tab, and no request carries it implicitly. */
const TOKEN_KEY = 'quorate.token';
/** Set by the node. Probing for it would put a denial in the audit log on every visit. */
const loginRequired = document.documentElement.hasAttribute('data-login');

type Ending = 'logout' | 'rejected';

export function App() {
  const [token, setToken] = useState(() => sessionStorage.getItem(TOKEN_KEY));
  const [ended, setEnded] = useState<Ending | null>(null);
  const guarded = useGuarded();
  const logIn = (accepted: string) => {
    sessionStorage.setItem(TOKEN_KEY, accepted);
    setToken(accepted);
    setEnded(null);
  };
  const end = (reason: Ending) => {
    sessionStorage.removeItem(TOKEN_KEY);
    setToken(null);
    setEnded(reason);
  };
  const keepsDraft = ended === 'rejected' && guarded;
  if (token === null && (loginRequired || ended !== null) && !keepsDraft) {
    return <Login rejected={ended === 'rejected'} onLogin={logIn} />;
  }
  return (
    <LoginPromptContext value={keepsDraft ? <LoginPrompt onLogin={logIn} /> : null}>
      <Connected token={token} onEnd={end} />
    </LoginPromptContext>
  );
}

function Connected({ token, onEnd }: { token: string | null; onEnd(reason: Ending): void }) {
  const client = useMemo(() => connect(token), [token]);
  const identity = useQuery((options) => client.admin.whoami(options));
  const logOut = () => {
    if (confirmLeaving()) onEnd('logout');
  };
  // Only a new error counts. After a login above a draft, the old token's error stays until the next response.
  useEffect(() => {
    if (hasCode(identity.error, 'unauthenticated')) onEnd('rejected');
  }, [identity.error]);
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
