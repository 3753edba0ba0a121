/** Shows the secret of a new token. It exists only in this component's props, and is gone when the page is left. */
import { useEffect, useRef, useState } from 'preact/hooks';
import type { NewTokenView } from '../../client/index.ts';
import { nameText } from '../lib/key-text.ts';
import { Button } from '../ui/controls.tsx';
import { Card } from '../ui/layout.tsx';
import { Notice } from '../ui/states.tsx';

export function Secret({ token, onDone }: { token: NewTokenView; onDone(): void }) {
  const input = useRef<HTMLInputElement>(null);
  const [outcome, setOutcome] = useState('');
  const select = () => {
    input.current?.focus();
    input.current?.select();
  };
  useEffect(select, []);
  async function copy() {
    try {
      await navigator.clipboard.writeText(token.token);
      setOutcome('Copied');
    } catch {
      // Browsers offer the clipboard only over HTTPS and on localhost.
      select();
      setOutcome(document.execCommand('copy') ? 'Copied' : 'Copy the selected text with the keyboard');
    }
  }
  return (
    <Card title={`New token ${nameText(token.name)}`}>
      <Notice tone="warning">Copy the secret now. It cannot be shown again.</Notice>
      <div class="row">
        <input ref={input} class="mono grow" aria-label="Secret" value={token.token} readOnly autocomplete="off" />
        <Button class="primary" onClick={copy}>
          Copy
        </Button>
        <Button onClick={onDone}>Done</Button>
        <small role="status">{outcome}</small>
      </div>
    </Card>
  );
}
