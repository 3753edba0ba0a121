/** Shows the secret of a new token. It exists only in this component's props, so leaving the page needs a confirmation. */
import { useEffect, useRef, useState } from 'preact/hooks';
import type { NewTokenView } from '../../client/index.ts';
import { nameText } from '../lib/key-text.ts';
import { useLeaveGuard } from '../lib/leave-guard.ts';
import { Button } from '../ui/controls.tsx';
import { Card } from '../ui/layout.tsx';
import { Notice } from '../ui/states.tsx';

const COPIED = 'Copied';

export function Secret({ token, onDone }: { token: NewTokenView; onDone(): void }) {
  const input = useRef<HTMLInputElement>(null);
  const [outcome, setOutcome] = useState('');
  const warning = `The secret of the token ${nameText(token.name)} cannot be shown again.`;
  useLeaveGuard(`${warning} Leave anyway?`);
  const done = () => {
    if (outcome === COPIED || confirm(`${warning} Close it without copying it?`)) onDone();
  };
  const select = () => {
    input.current?.focus();
    input.current?.select();
  };
  useEffect(select, []);
  async function copy() {
    try {
      await navigator.clipboard.writeText(token.token);
      setOutcome(COPIED);
    } catch {
      // Browsers offer the clipboard only over HTTPS and on localhost.
      select();
      setOutcome(document.execCommand('copy') ? COPIED : 'Copy the selected text with the keyboard');
    }
  }
  return (
    <Card title={`New token ${nameText(token.name)}`}>
      <Notice tone="warning">Copy the secret now. It cannot be shown again.</Notice>
      <div class="row">
        <input
          ref={input}
          class="mono grow"
          aria-label="Secret"
          value={token.token}
          readOnly
          autocomplete="off"
          onCopy={() => setOutcome(COPIED)}
        />
        <Button class="primary" onClick={copy}>
          Copy
        </Button>
        <Button onClick={done}>Done</Button>
        <small role="status">{outcome}</small>
      </div>
    </Card>
  );
}
