/** Creates or edits a key. Every write is conditional, so it cannot overwrite a change that the user has not seen. */
import { useState } from 'preact/hooks';
import { collectionTypeOf } from '../../api/format/collection-codec.js';
import { formatDuration, parseDuration } from '../../api/text/duration.js';
import { hasCode } from '../../client/errors.js';
import type { PutOptions } from '../../client/index.js';
import { useAction } from '../lib/hooks.js';
import { parseKey } from '../lib/key-text.js';
import { useLeaveGuard } from '../lib/route.js';
import { useSession } from '../lib/session.js';
import { Button, Field, Form, focus } from '../ui/controls.js';
import { ErrorNotice, Notice } from '../ui/states.js';
import { CollectionTable } from './collection-table.js';
import type { StoredKey } from './live-key.js';
import { ValueField } from './value-field.js';
import { collectionOf, fromDraft, jsonError, toDraft } from './value-formats.js';
import { ValueView } from './value-view.js';

interface KeyEditorProps {
  /** For a new key, the suggested start of its name. */
  name: string;
  /** The latest known state of the key, or null if it does not exist. */
  current: StoredKey | null;
  onSaved(name: string): void;
  onCancel(): void;
}

function remainingTtl(stored: StoredKey | null): string {
  if (!stored?.expiresAtMs) return '';
  return formatDuration(Math.max(1, Math.ceil((stored.expiresAtMs - Date.now()) / 1_000)) * 1_000);
}

/** Returns undefined for an empty field. */
function parseTtl(text: string): string | undefined {
  if (text.trim() === '') return undefined;
  const ttlMs = parseDuration(text.trim());
  if (ttlMs === null) throw new Error('The TTL must be a whole number with a unit (ms, s, m, h or d), above zero.');
  return text.trim();
}

const unchangedSince = (base: StoredKey | null): PutOptions =>
  base ? { ifMatch: base.revision } : { ifNoneMatch: '*' };

export function KeyEditor({ current, onSaved, onCancel, ...initial }: KeyEditorProps) {
  const { client } = useSession();
  const { run, pending, error } = useAction();
  const [isNew] = useState(current === null);
  const [base, setBase] = useState(current);
  const [name, setName] = useState(initial.name);
  const [original] = useState(() => toDraft(current?.value ?? Buffer.alloc(0), 'Text'));
  // An edit of a collection's text would have to correct the lengths in it.
  const [collection] = useState(() => current && collectionOf(current.value, current.contentType));
  const [draft, setDraft] = useState(original);
  const [contentType, setContentType] = useState(current?.contentType ?? 'text/plain; charset=utf-8');
  // Until the user types a TTL, the key keeps its expiry.
  const [ttl, setTtl] = useState<string>();
  const conflict = !pending && current?.revision !== base?.revision;
  const allowLeaving = useLeaveGuard(draft.text !== original.text);

  function discard() {
    allowLeaving();
    onCancel();
  }

  async function save() {
    const invalid = draft.encoding === 'Text' && /[/+]json\s*(;|$)/i.test(contentType) && jsonError(draft.text);
    if (invalid) throw new Error(`The value is not valid JSON: ${invalid}`);
    const value = fromDraft(draft);
    const type = collectionTypeOf(contentType.trim());
    if (type !== null && !collectionOf(value, contentType.trim())?.rows.length) {
      throw new Error(`The value is not a valid ${type}. Write it with a Redis client, or use another content type.`);
    }
    const expiry = ttl === undefined || (base?.lease && ttl.trim() === '') ? 'keep' : parseTtl(ttl);
    try {
      await client.put(parseKey(name), value, { contentType, ttl: expiry, ...unchangedSince(base) });
    } catch (failure) {
      if (!hasCode(failure, 'precondition_failed')) throw failure;
      throw new Error(`Nothing was saved: the key ${base ? 'has changed' : 'already exists'}.`);
    }
    allowLeaving();
    onSaved(name);
  }

  return (
    <Form onSubmit={() => run(save)}>
      {isNew && (
        <Field label="Key" hint="Write any byte as \xNN." value={name} onChange={setName}>
          {(control) => <input {...control} ref={focus} class="mono" required />}
        </Field>
      )}
      {collection ? (
        <>
          <CollectionTable collection={collection} />
          <small>Use a Redis client to change the contents of a {collection.type}.</small>
        </>
      ) : (
        <ValueField draft={draft} focused={!isNew} onChange={setDraft} />
      )}
      <div class="fields">
        <Field label="Content type" value={contentType} onChange={setContentType}>
          {(control) => <input {...control} required readOnly={collection !== null} />}
        </Field>
        <Field label="TTL" hint="Such as 90s, 15m or 7d." value={ttl ?? remainingTtl(base)} onChange={setTtl}>
          {(control) => (
            <input
              {...control}
              ref={collection ? focus : null}
              placeholder={base?.lease ? 'Keep the lease' : 'No expiry'}
            />
          )}
        </Field>
      </div>
      {conflict && <Conflict name={name} current={current} onAccept={() => setBase(current)} />}
      <ErrorNotice error={error} />
      <div class="row end">
        <Button onClick={discard}>Discard</Button>
        <Button type="submit" class="primary" disabled={conflict} aria-busy={pending}>
          Save
        </Button>
      </div>
    </Form>
  );
}

const Conflict = ({ name, current, onAccept }: { name: string; current: StoredKey | null; onAccept(): void }) => (
  <>
    <Notice tone="warning">
      <div class="row spread">
        {current
          ? 'This key changed while you were editing. Its new value is below.'
          : 'This key was deleted or expired while you were editing.'}
        <Button onClick={onAccept}>Keep my version</Button>
      </div>
    </Notice>
    {current && <ValueView name={name} stored={current} />}
  </>
);
