/** Asks for a token and checks it. */
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { useAction } from '../lib/hooks.ts';
import { connect } from '../lib/session.ts';
import { Button, Field, Form, focus } from '../ui/controls.tsx';
import { Logo } from '../ui/icon.tsx';
import { Page } from '../ui/layout.tsx';
import { ErrorNotice, Notice } from '../ui/states.tsx';

export const Splash = ({ children }: { children: ComponentChildren }) => (
  <main class="splash">
    <Logo />
    <div class="card">{children}</div>
  </main>
);

interface LoginProps {
  onLogin(token: string): void;
}

const REJECTED = 'Your token has expired or was revoked.';

export const Login = ({ rejected, onLogin }: LoginProps & { rejected: boolean }) => (
  <Splash>
    <Page title="Log in" subtitle={`The cluster at ${location.host} requires a token.`}>
      <LoginForm warning={rejected ? REJECTED : null} focused onLogin={onLogin} />
    </Page>
  </Splash>
);

/** Appears above a draft. It does not take the focus, because the user may be typing. */
export const LoginPrompt = ({ onLogin }: LoginProps) => (
  <div class="card">
    <LoginForm warning={`${REJECTED} Log in again to save your changes.`} focused={false} onLogin={onLogin} />
  </div>
);

function LoginForm({ warning, focused, onLogin }: LoginProps & { warning: string | null; focused: boolean }) {
  const [token, setToken] = useState('');
  const { run, pending, error } = useAction();
  async function submit() {
    await connect(token).admin.whoami();
    onLogin(token);
  }
  return (
    <Form onSubmit={() => run(submit)}>
      {warning && !error && <Notice tone="warning">{warning}</Notice>}
      <Field
        label="Token"
        hint="It is kept only until you close this tab."
        value={token}
        onChange={(text) => setToken(text.trim())}
      >
        {(control) => (
          <input {...control} ref={focused ? focus : null} type="password" autocomplete="current-password" required />
        )}
      </Field>
      <ErrorNotice error={error} />
      <Button type="submit" class="primary" aria-busy={pending}>
        Log in
      </Button>
    </Form>
  );
}
