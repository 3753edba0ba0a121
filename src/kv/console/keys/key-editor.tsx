/** Creates or edits a key. Every write is conditional, so it cannot overwrite a change that the user has not seen. */
import { useMemo, useState } from 'preact/hooks';
import { leaseTtlMs } from '../../api/data/leases.ts';
import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import { formatDuration, parseDuration } from '../../api/text/duration.ts';
import { hasCode } from '../../client/errors.ts';
import type { PutOptions } from '../../client/index.ts';
import { parseKey } from '../lib/key-text.ts';
import { useSession } from '../lib/session.ts';
import { Button, Field, focus } from '../ui/controls.tsx';
import { Notice } from '../ui/states.tsx';
import { useWrite, WriteForm } from '../ui/write-form.tsx';
import { CollectionTable } from './collection-table.tsx';
import { Expiry } from './expiry.tsx';
import type { StoredKey } from './live-key.ts';
import { ValueField } from './value-field.tsx';
import { collectionOf, fromDraft, jsonError, toDraft } from './value-formats.ts';
import { ValueView } from './value-view.tsx';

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
  const [isNew] = useState(current === null);
  const [base, setBase] = useState(current);
  const [name, setName] = useState(initial.name);
  const [original] = useState(() => toDraft(current?.value ?? Buffer.alloc(0), 'Text'));
  // An edit of a collection's text would have to correct the lengths in it.
  const [collection] = useState(() => current && collectionOf(current.value, current.contentType));
  const [draft, setDraft] = useState(original);
  const [originalType] = useState(current?.contentType ?? 'text/plain; charset=utf-8');
  const [contentType, setContentType] = useState(originalType);
  const baseTtl = useMemo(() => remainingTtl(base), [base]);
  // Until the user types a TTL, the key keeps its expiry.
  const [ttl, setTtl] = useState<string>();
  const keepsExpiry = ttl === undefined || (base?.lease !== undefined && ttl.trim() === '');
  const ttlText = ttl ?? baseTtl;
  const write = useWrite(
    draft.text !== original.text || name !== initial.name || contentType !== originalType || ttlText !== baseTtl,
  );
  const conflict = !write.pending && current?.revision !== base?.revision;
  // A key that is gone has no expiry to keep. Without a TTL of its own, it would return as a permanent key.
  const formerTtl = base?.lease === undefined ? baseTtl : formatDuration(leaseTtlMs(base.lease));

  function keepMine() {
    if (current === null && keepsExpiry) setTtl(formerTtl);
    setBase(current);
  }

  async function save() {
    const invalid = draft.encoding === 'Text' && /[/+]json\s*(;|$)/i.test(contentType) && jsonError(draft.text);
    if (invalid) throw new Error(`The value is not valid JSON: ${invalid}`);
    const value = fromDraft(draft);
    const type = collectionTypeOf(contentType.trim());
    if (type !== null && !collectionOf(value, contentType.trim())?.rows.length) {
      throw new Error(`The value is not a valid ${type}. Write it with a Redis client, or use another content type.`);
    }
    const expiry = keepsExpiry ? 'keep' : parseTtl(ttlText);
    try {
      await client.put(parseKey(name), value, { contentType, ttl: expiry, ...unchangedSince(base) });
    } catch (failure) {
      if (!hasCode(failure, 'precondition_failed')) throw failure;
      throw new Error(`Nothing was saved: the key ${base ? 'has changed' : 'already exists'}.`);
    }
  }

  return (
    <WriteForm
      write={write}
      action="Save"
      cancel="Discard"
      blocked={conflict}
      onSubmit={save}
      onDone={() => onSaved(name)}
      onCancel={onCancel}
    >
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
        <Field label="TTL" hint="Such as 90s, 15m or 7d." value={ttlText} onChange={setTtl}>
          {(control) => (
            <input
              {...control}
              ref={collection ? focus : null}
              placeholder={base?.lease ? 'Keep the lease' : 'No expiry'}
            />
          )}
        </Field>
      </div>
      {conflict && (
        <>
          <Notice tone="warning">
            <div class="row spread">
              <p class="grow">
                {current
                  ? 'This key changed while you were editing. Its new value is below.'
                  : 'This key was deleted or expired while you were editing.'}
                {!current &&
                  keepsExpiry &&
                  formerTtl &&
                  ` Your version gets a TTL of ${formerTtl}, which you can change.`}
                {current && keepsExpiry && (
                  <>
                    {' '}
                    Your version takes over its expiry: <Expiry stored={current} />.
                  </>
                )}
              </p>
              <Button onClick={keepMine}>Keep my version</Button>
            </div>
          </Notice>
          {current && <ValueView name={name} stored={current} />}
        </>
      )}
    </WriteForm>
  );
}
