/** Buttons and form fields. */
import type { ComponentChildren, ComponentProps } from 'preact';
import { useId } from 'preact/hooks';

export const Button = (props: ComponentProps<'button'>) => <button type="button" {...props} />;

/** As a `ref`, focuses an element when it appears. The `autofocus` attribute works only once per page load. */
export const focus = (element: HTMLElement | null): void => element?.focus();

export const Form = ({ onSubmit, children }: { onSubmit(): void; children: ComponentChildren }) => (
  <form
    class="stack"
    onSubmit={(event) => {
      event.preventDefault();
      onSubmit();
    }}
  >
    {children}
  </form>
);

interface Control {
  id: string;
  value: string;
  'aria-describedby': string | undefined;
  onInput(event: { currentTarget: { value: string } }): void;
}

interface FieldProps {
  label: string;
  hint?: string;
  value: string;
  onChange(value: string): void;
  /** Renders the input element from the given attributes. */
  children(control: Control): ComponentChildren;
}

export function Field({ label, hint, value, onChange, children }: FieldProps) {
  const id = useId();
  const hintId = hint && `${id}-hint`;
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({ id, value, 'aria-describedby': hintId, onInput: (event) => onChange(event.currentTarget.value) })}
      {hint && <small id={hintId}>{hint}</small>}
    </div>
  );
}

export const Checkbox = (props: { label: string; checked: boolean; onChange(checked: boolean): void }) => (
  <label class="checkbox">
    <input type="checkbox" checked={props.checked} onChange={(event) => props.onChange(event.currentTarget.checked)} />
    {props.label}
  </label>
);

interface ChoiceProps<T> {
  label: string;
  options: readonly T[];
  value: T;
  onChange(value: NoInfer<T>): void;
}

export const Select = <T extends string>({ options, ...field }: ChoiceProps<T>) => (
  <Field {...field}>
    {(control) => (
      <select {...control}>
        {options.map((option) => (
          <option key={option}>{option}</option>
        ))}
      </select>
    )}
  </Field>
);

/** A choice among a few options that are all visible. */
export const Segments = <T extends string>({ label, options, value, onChange }: ChoiceProps<T>) => (
  <fieldset class="segments" aria-label={label}>
    {options.map((option) => (
      <Button key={option} aria-pressed={option === value} onClick={() => onChange(option)}>
        {option}
      </Button>
    ))}
  </fieldset>
);
