/** Lists the roles and tokens, and lets an admin change them. */
import { useContext, useState } from 'preact/hooks';
import type { NewTokenView } from '../../client/index.ts';
import { useQuery } from '../lib/query.ts';
import { LoginPromptContext, useSession } from '../lib/session.ts';
import { Button } from '../ui/controls.tsx';
import { Page } from '../ui/layout.tsx';
import { Loaded, Notice } from '../ui/states.tsx';
import { Roles } from './roles.tsx';
import { Secret } from './secret.tsx';
import { Tokens } from './tokens.tsx';

export function AccessPage() {
  const { client, auth_enabled } = useSession();
  const loginPrompt = useContext(LoginPromptContext);
  const [created, setCreated] = useState<readonly NewTokenView[]>([]);
  const query = useQuery(
    async (options) => {
      const [roles, tokens] = await Promise.all([client.admin.roles(options), client.admin.tokens(options)]);
      return { roles, tokens };
    },
    // Each of these requests is written to the audit log, which polling would flood.
    { everyMs: null },
  );
  const { refresh } = query;
  return (
    <Page
      title="Roles and tokens"
      subtitle="A role grants access to key prefixes. A token has the rights of all its roles."
      actions={<Button onClick={refresh}>Refresh</Button>}
    >
      {!auth_enabled && (
        <Notice tone="warning">
          <b>Authentication is off, so anyone can do anything.</b> You can prepare roles and tokens here. They take
          effect once every node has <code>auth.root_token_file</code>.
        </Notice>
      )}
      {/* A secret keeps the page open after the user's own token has been revoked. */}
      {created.length > 0 && loginPrompt}
      {created.map((token) => (
        <Secret key={token.id} token={token} onDone={() => setCreated(created.filter((other) => other !== token))} />
      ))}
      <Loaded query={query} what="the roles and tokens">
        {(access) => (
          <>
            <Roles {...access} refresh={refresh} />
            <Tokens {...access} refresh={refresh} onCreated={(token) => setCreated((shown) => [token, ...shown])} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
