/**
 * Modal dialogs that confirm an action. The native element traps the focus, restores it and closes on Escape.
 *
 * The pages follow the cluster, so the button that opened a dialog can disappear or get another meaning. The dialog is
 * therefore rendered outside the page. It then keeps what it showed, says that it is obsolete, and cannot be confirmed.
 */
import { type ComponentChildren, createContext } from 'preact';
import { useContext, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Button } from './controls.tsx';
import { Notice } from './states.tsx';
import { useWrite, WriteForm } from './write-form.tsx';

interface ConfirmProps {
  /** The text of the button that opens the dialog. */
  label: string;
  title: string;
  /** The text of the button that confirms. */
  action: string;
  variant?: 'primary' | 'danger';
  disabled?: boolean;
  /** Prevents confirming, while the fields stay usable. */
  blocked?: boolean;
  /** Makes an open dialog obsolete. So does the removal of the button, or a change of `title` or `action`. */
  isObsolete?: boolean;
  /** What an obsolete dialog says. */
  whenObsolete?: string;
  /** True if the user has changed one of the dialog's fields. */
  changed?: boolean;
  /** Resets the state of the dialog's fields. */
  onOpen?(): void;
  /** If it rejects, the dialog stays open and shows the error. */
  onConfirm(): Promise<unknown>;
  /** Called whether or not the action was confirmed. */
  onClose?(): void;
  /** They can use the session, but not the cluster status. */
  children: ComponentChildren;
}

interface OpenDialog {
  /** Identifies the `ConfirmButton` that opened it. */
  readonly owner: object;
  readonly props: ConfirmProps;
  readonly isObsolete: boolean;
}

const DialogContext = createContext<(update: (open: OpenDialog | null) => OpenDialog | null) => void>(() => {});

/** Shows the dialog of any `ConfirmButton` among its children. A change of `view` closes the dialog. */
export function DialogHost({ view, children }: { view: string; children: ComponentChildren }) {
  const [open, setOpen] = useState<OpenDialog | null>(null);
  useLayoutEffect(() => setOpen(null), [view]);
  const onClose = () => {
    setOpen(null);
    open?.props.onClose?.();
  };
  return (
    <DialogContext value={setOpen}>
      {children}
      {open && <Dialog {...open.props} isObsolete={open.isObsolete} onClose={onClose} />}
    </DialogContext>
  );
}

const stillApplies = (shown: ConfirmProps, current: ConfirmProps): boolean =>
  !current.isObsolete && current.title === shown.title && current.action === shown.action;

export function ConfirmButton(props: ConfirmProps) {
  const setOpen = useContext(DialogContext);
  const owner = useRef(null);
  /** Passes on the current props, or null if the button is gone. An obsolete dialog stays so, whatever follows. */
  const update = (current: ConfirmProps | null) =>
    setOpen((open) => {
      if (open?.owner !== owner || open.isObsolete) return open;
      return current && stillApplies(open.props, current) ? { ...open, props: current } : { ...open, isObsolete: true };
    });
  useLayoutEffect(() => update(props));
  useLayoutEffect(() => () => update(null), []);
  const show = () => {
    props.onOpen?.();
    setOpen(() => ({ owner, props, isObsolete: false }));
  };
  return (
    <Button class={props.variant} disabled={props.disabled} onClick={show}>
      {props.label}
    </Button>
  );
}

function Dialog(props: ConfirmProps & { onClose(): void }) {
  const { title, action, variant, blocked = false, changed = false, onConfirm, onClose, children } = props;
  const { isObsolete = false, whenObsolete = 'This action is no longer available.' } = props;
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
    if (!write.pending && write.confirmDiscarding()) close();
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
        blocked={blocked || isObsolete}
        onSubmit={onConfirm}
        onDone={close}
        onCancel={close}
      >
        <h2>{title}</h2>
        <fieldset class="stack" disabled={isObsolete}>
          {children}
        </fieldset>
        {/* The user's own write can make the action obsolete before its response arrives. */}
        {isObsolete && !write.pending && <Notice tone="warning">{whenObsolete}</Notice>}
      </WriteForm>
    </dialog>
  );
}
