/** Modal dialogs that confirm an action. The native element traps the focus, restores it and closes on Escape. */
import { type ComponentChildren, createPortal } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { confirmLeaving } from '../lib/leave-guard.js';
import { Button } from './controls.js';
import { useWrite, WriteForm } from './write-form.js';

interface ConfirmProps {
  /** The text of the button that opens the dialog. */
  label: string;
  title: string;
  /** The text of the button that confirms. */
  action: string;
  variant?: 'primary' | 'danger';
  disabled?: boolean;
  /** True if the user has changed one of the dialog's fields. */
  changed?: boolean;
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

function Dialog(props: ConfirmProps & { onClose(): void }) {
  const { title, action, variant, changed = false, onConfirm, onClose, children } = props;
  const dialog = useRef<HTMLDialogElement>(null);
  const write = useWrite(changed);
  const closing = useRef(false);
  const show = () => dialog.current?.showModal();
  const close = () => {
    closing.current = true;
    dialog.current?.close();
  };
  const onEscape = (event: Event) => {
    event.preventDefault();
    if (!write.pending && confirmLeaving()) close();
  };
  useLayoutEffect(show, []);
  return (
    // A browser closes the dialog on a repeated Escape, even if that was prevented. The dialog then opens again.
    <dialog ref={dialog} aria-label={title} onCancel={onEscape} onClose={() => (closing.current ? onClose() : show())}>
      <WriteForm
        write={write}
        action={action}
        cancel="Back"
        danger={variant === 'danger'}
        onSubmit={onConfirm}
        onDone={close}
        onCancel={close}
      >
        <h2>{title}</h2>
        {children}
      </WriteForm>
    </dialog>
  );
}
