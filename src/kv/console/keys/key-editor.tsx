/** Creates or edits a key. Unless the user says so, it never overwrites a value that the user has not seen. */
import { useEffect, useMemo, useState } from 'preact/hooks';
import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import { hasCode } from '../../client/errors.ts';
import type { PutOptions } from '../../client/index.ts';
import { parseKey } from '../lib/key-text.ts';
import { useSession } from '../lib/session.ts';
import { parseTtl } from '../lib/ttl.ts';
import { Field, focus } from '../ui/controls.tsx';
import { Notice } from '../ui/states.tsx';
import { useWrite, WriteForm } from '../ui/write-form.tsx';
import { CollectionTable } from './collection-table.tsx';
import { EditConflict } from './edit-conflict.tsx';
import { ExpiryChange } from './expiry.tsx';
import { formerTtl, remainingTtl, requestedTtl } from './expiry-edit.ts';
import type { StoredKey } from './live-key.ts';
import { ValueField } from './value-field.tsx';
import { collectionOf, fromDraft, jsonError, toDraft } from './value-formats.ts';

interface KeyEditorProps {
  /** For a new key, the suggested start of its name. */
  name: string;
  /** The latest known state of the key. Null if it does not exist, and undefined once the token cannot read it. */
  current: StoredKey | null | undefined;
  onSaved(name: string): void;
  onCancel(): void;
}

export function KeyEditor({ current, onSaved, onCancel, ...initial }: KeyEditorProps) {
  const { client } = useSession();
  const [original] = useState(current ?? null);
  const isNew = original === null;
  // The state that the user has seen, and agrees to replace.
  const [base, setBase] = useState(original);
  const [overwrites, setOverwrites] = useState(false);
  const [name, setName] = useState(initial.name);
  // An edit of a collection's text would have to correct the lengths in it.
  const [collection] = useState(() => original && collectionOf(original.value, original.contentType));
  const originalValue = original?.value ?? Buffer.alloc(0);
  const [draft, setDraft] = useState(() => toDraft(originalValue, 'Text'));
  const originalDraft = useMemo(() => toDraft(originalValue, draft.encoding), [draft.encoding]);
  const originalType = original?.contentType ?? 'text/plain; charset=utf-8';
  const [contentType, setContentType] = useState(originalType);
  const baseTtl = useMemo(() => remainingTtl(base, Date.now()), [base]);
  // An overwrite keeps the expiry of the latest state, so the TTL field must follow that state.
  const shown = (overwrites && current) || base;
  const shownTtl = useMemo(() => (shown === base ? baseTtl : remainingTtl(shown, Date.now())), [shown, base]);
  // Undefined while the key is to keep its expiry.
  const [ttl, setTtl] = useState<string>();
  const hasOwnValue = draft.text !== originalDraft.text || draft.encoding !== originalDraft.encoding;
  const hasOwnContents = hasOwnValue || contentType !== originalType;
  const changed = hasOwnContents || name !== initial.name || (ttl ?? shownTtl) !== shownTtl;
  const write = useWrite(changed);
  const readable = current !== undefined;
  const onlyExpiry = Boolean(base && current) && !hasOwnContents && ttl !== undefined;
  const isOutdated = readable && !write.pending && current?.revision !== base?.revision;
  const ignoresChanges = Boolean(current) && (onlyExpiry || overwrites);
  const ttlToRestore = ttl === undefined ? formerTtl(base, baseTtl) : '';
  const hasNothingToShow = !readable && !changed && !write.pending;
  useEffect(() => void (hasNothingToShow && onCancel()), [hasNothingToShow]);

  function keepMine() {
    if (current === null && ttlToRestore !== '') setTtl(ttlToRestore);
    setBase(current ?? null);
    setOverwrites(false);
  }

  async function saveExpiry() {
    const touched = await client.touch(parseKey(name), parseTtl(ttl!) ?? 'none');
    if (touched === null) throw new Error('Nothing was saved: the key is gone.');
  }

  async function saveContents() {
    const invalid = draft.encoding === 'Text' && /[/+]json\s*(;|$)/i.test(contentType) && jsonError(draft.text);
    if (invalid) throw new Error(`The value is not valid JSON: ${invalid}`);
    const value = fromDraft(draft);
    const type = collectionTypeOf(contentType.trim());
    if (type !== null && !collectionOf(value, contentType.trim())?.rows.length) {
      throw new Error(`The value is not a valid ${type}. Write it with a Redis client, or use another content type.`);
    }
    const expiry = ttl === undefined ? 'keep' : parseTtl(ttl);
    const unchanged: PutOptions = base ? { ifMatch: base.revision } : { ifNoneMatch: '*' };
    const condition = ignoresChanges ? { ifMatch: '*' } : unchanged;
    try {
      await client.put(parseKey(name), value, { contentType, ttl: expiry, ...condition });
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
      blocked={!readable || (isOutdated && !ignoresChanges)}
      onSubmit={onlyExpiry ? saveExpiry : saveContents}
      onDone={() => onSaved(name)}
      onCancel={onCancel}
    >
      {isNew && (
        <Field label="Key" hint="Write any byte as \xNN." value={name} onChange={setName}>
          {(control) => <input {...control} ref={focus} class="mono" required />}
        </Field>
      )}
      {!readable && <Notice tone="warning">Your token cannot read this key. Only your own changes are shown.</Notice>}
      {collection && readable && (
        <>
          <CollectionTable collection={collection} />
          <small>Use a Redis client to change the contents of a {collection.type}.</small>
        </>
      )}
      {!collection && (readable || hasOwnValue) && <ValueField draft={draft} focused={!isNew} onChange={setDraft} />}
      <div class="fields">
        <Field label="Content type" value={contentType} onChange={setContentType}>
          {(control) => <input {...control} required readOnly={collection !== null} />}
        </Field>
        <Field
          label="TTL"
          hint="Such as 90s, 1h30m or 7d."
          value={ttl ?? shownTtl}
          onChange={(text) => setTtl(requestedTtl(text, shown))}
        >
          {(control) => (
            <input
              {...control}
              ref={collection ? focus : null}
              placeholder={shown?.lease ? 'Keep the lease' : 'No expiry'}
            />
          )}
        </Field>
      </div>
      {readable && <ExpiryChange current={current} ttl={ttl ?? (current ? undefined : ttlToRestore)} />}
      {isOutdated && (
        <EditConflict
          name={name}
          current={current}
          formerTtl={ttlToRestore}
          onlyExpiry={onlyExpiry}
          overwrites={overwrites}
          onOverwrites={setOverwrites}
          onKeepMine={keepMine}
        />
      )}
    </WriteForm>
  );
}
