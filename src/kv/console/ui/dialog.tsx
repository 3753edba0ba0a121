/** Modal dialogs that confirm an action. The native element traps the focus, restores it and closes on Escape. */
import { type ComponentChildren, createPortal } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { useAction } from '../lib/hooks.js';
import { Button, Form } from './controls.js';
import { ErrorNotice } from './states.js';

interface ConfirmProps {
  /** The text of the button that opens the dialog. */
  label: string;
  title: string;
  /** The text of the button that confirms. */
  action: string;
  variant?: 'primary' | 'danger';
  disabled?: boolean;
  /** Resets the state of the dialog's fields. */
  onOpen?(): void;
  /** If it rejects, the dialog stays open and shows the error. */
  onConfirm(): Promise<unknown>;
  /** Called whether or not the action was confirmed. */
  onClose?(): void;
  children: ComponentChildren;
}

export function ConfirmButton(props: ConfirmProps) {
  const [open, setOpen] = useState(false);
  const show = () => {
    props.onOpen?.();
    setOpen(true);
  };
  const hide = () => {
    setOpen(false);
    props.onClose?.();
  };
  return (
    <>
      <Button class={props.variant} disabled={props.disabled} onClick={show}>
        {props.label}
      </Button>
      {/* Inside a table row, the dialog would stop being modal when live data reorders the rows. */}
      {open && createPortal(<Dialog {...props} onClose={hide} />, document.body)}
    </>
  );
}

function Dialog({ title, action, variant, onConfirm, onClose, children }: ConfirmProps & { onClose(): void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const { run, pending, error } = useAction();
  const close = () => dialog.current?.close();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <Form onSubmit={() => run(() => onConfirm().then(close))}>
        <h2>{title}</h2>
        {children}
        <ErrorNotice error={error} />
        <div class="row end">
          <Button onClick={close}>Back</Button>
          <Button type="submit" class={variant === 'danger' ? 'primary danger' : 'primary'} aria-busy={pending}>
            {action}
          </Button>
        </div>
      </Form>
    </dialog>
  );
}
