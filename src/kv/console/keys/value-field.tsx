/** The text area for a value, as text or hex. */
import { useAction } from '../lib/hooks.ts';
import { Button, Field, focus, Segments } from '../ui/controls.tsx';
import { ErrorNotice } from '../ui/states.tsx';
import { type Draft, formatJson, fromDraft, jsonError, toDraft } from './value-formats.ts';

interface ValueFieldProps {
  draft: Draft;
  focused: boolean;
  onChange(draft: Draft): void;
}

export function ValueField({ draft, focused, onChange }: ValueFieldProps) {
  const { run, error } = useAction();
  const setText = (text: string) => onChange({ ...draft, text });
  const indent = () => setText(formatJson(draft.text).reduce((text, token) => text + token.text, ''));
  async function convert(encoding: Draft['encoding']) {
    const converted = toDraft(fromDraft(draft), encoding);
    if (converted.encoding !== encoding) throw new Error('This value cannot be edited as text without changing it.');
    onChange(converted);
  }
  return (
    <>
      <Field label="Value" value={draft.text} onChange={setText}>
        {(control) => <textarea {...control} ref={focused ? focus : null} class="mono" rows={10} />}
      </Field>
      <div class="row spread">
        <Segments
          label="Edit as"
          options={['Text', 'Hex']}
          value={draft.encoding}
          onChange={(encoding) => run(() => convert(encoding))}
        />
        <Button disabled={jsonError(draft.text) !== null} onClick={indent}>
          Indent JSON
        </Button>
      </div>
      <ErrorNotice error={error} />
    </>
  );
}
