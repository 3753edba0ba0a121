/** Asks for a token and checks it. */
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { useAction } from '../lib/hooks.js';
import { connect } from '../lib/session.js';
import { Button, Field, Form, focus } from '../ui/controls.js';
import { Logo } from '../ui/icon.js';
import { Page } from '../ui/layout.js';
import { ErrorNotice, Notice } from '../ui/states.js';

export const Splash = ({ children }: { children: ComponentChildren }) => (
  <main class="splash">
    <Logo />
    <div class="card">{children}</div>
  </main>
);

export function Login({ rejected, onLogin }: { rejected: boolean; onLogin(token: string): void }) {
  const [token, setToken] = useState('');
  const { run, pending, error } = useAction();
  async function submit() {
    await connect(token).admin.whoami();
    onLogin(token);
  }
  return (
    <Splash>
      <Page title="Log in" subtitle={`The cluster at ${location.host} requires a token.`}>
        <Form onSubmit={() => run(submit)}>
          {rejected && !error && <Notice tone="warning">Your token has expired or was revoked.</Notice>}
          <Field
            label="Token"
            hint="It is kept only until you close this tab."
            value={token}
            onChange={(text) => setToken(text.trim())}
          >
            {(control) => <input {...control} ref={focus} type="password" autocomplete="current-password" required />}
          </Field>
          <ErrorNotice error={error} />
          <Button type="submit" class="primary" aria-busy={pending}>
            Log in
          </Button>
        </Form>
      </Page>
    </Splash>
  );
}
