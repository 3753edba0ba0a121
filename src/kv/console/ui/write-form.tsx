/** A form that changes something in the cluster. It guards its draft, and never offers to cancel a write that was sent. */
import type { ComponentChildren } from 'preact';
import { useContext, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { OutcomeUnknown } from '../../client/errors.ts';
import { useAction } from '../lib/hooks.ts';
import { useLeaveGuard } from '../lib/leave-guard.ts';
import { LoginPromptContext } from '../lib/session.ts';
import { Button, Form } from './controls.tsx';
import { ErrorNotice, Notice } from './states.tsx';

const UNSAVED = 'Leave without saving your changes?';
const IN_FLIGHT = 'Your change has been sent, and leaving does not cancel it. Leave without seeing its result?';

/** The state of a `WriteForm`. `changed` tells whether any field differs from its initial value. */
export function useWrite(changed: boolean) {
  const action = useAction();
  const allowLeaving = useLeaveGuard(action.pending ? IN_FLIGHT : changed ? UNSAVED : null);
  return { ...action, allowLeaving, confirmDiscarding: () => !changed || confirm(UNSAVED) };
}

interface WriteFormProps {
  write: ReturnType<typeof useWrite>;
  /** The texts of the two buttons. */
  action: string;
  cancel: string;
  danger?: boolean;
  /** Prevents submitting. */
  blocked?: boolean;
  /** If it rejects, the form stays and shows the error. */
  onSubmit(): Promise<unknown>;
  /** Follows a successful `onSubmit`, unless the user has left the form meanwhile. */
  onDone(): void;
  onCancel(): void;
  children: ComponentChildren;
}

export function WriteForm({ write, action, cancel, danger, blocked, children, ...on }: WriteFormProps) {
  const { pending, error, run, clearError, allowLeaving } = write;
  const loginPrompt = useContext(LoginPromptContext);
  const loggedOut = loginPrompt !== null;
  // A write without a response may be applied later, whatever becomes of further attempts.
  const [outcomeUnknown, setOutcomeUnknown] = useState(false);
  const fields = useRef<HTMLFieldSetElement>(null);
  const focused = useRef<HTMLElement>(null);
  // Disabling the fields takes the focus from them.
  useLayoutEffect(() => {
    if (!pending) focused.current?.focus();
  }, [pending]);
  // The error of a rejected token must not remain after the next login.
  useLayoutEffect(clearError, [loggedOut]);

  async function submit() {
    focused.current = document.activeElement as HTMLElement | null;
    try {
      await on.onSubmit();
    } catch (failure) {
      if (failure instanceof OutcomeUnknown) setOutcomeUnknown(true);
      throw failure;
    }
    allowLeaving();
    if (fields.current?.isConnected) on.onDone();
  }
  function discard() {
    allowLeaving();
    on.onCancel();
  }

  return (
    <div class="stack">
      {loginPrompt}
      <Form onSubmit={() => run(submit)}>
        <fieldset ref={fields} class="stack" disabled={pending}>
          {children}
          <ErrorNotice error={error} />
          {outcomeUnknown && (
            <Notice tone="warning">
              The cluster did not confirm your change. It may still take effect, even if you close this form.
            </Notice>
          )}
          <div class="row end">
            <small role="status">{pending && 'Sent. Waiting for the cluster…'}</small>
            <Button onClick={discard}>{outcomeUnknown ? 'Close' : cancel}</Button>
            <Button
              type="submit"
              class={danger ? 'primary danger' : 'primary'}
              disabled={blocked || loggedOut}
              aria-busy={pending}
            >
              {action}
            </Button>
          </div>
        </fieldset>
      </Form>
    </div>
  );
}
