/** One key: its metadata and live value, with editing and deletion. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import { byteText, countText } from '../lib/format.ts';
import { parseKey } from '../lib/key-text.ts';
import { useSession } from '../lib/session.ts';
import { Checkbox } from '../ui/controls.tsx';
import { ConfirmButton } from '../ui/dialog.tsx';
import { ShardName } from '../ui/indicators.tsx';
import { Card, Facts } from '../ui/layout.tsx';
import { Empty, Loaded, Notice, UpdateFailure } from '../ui/states.tsx';
import { Expiry } from './expiry.tsx';
import { allows } from './grants.ts';
import { KeyEditor } from './key-editor.tsx';
import { type StoredKey, useLiveKey } from './live-key.ts';
import { ValueView } from './value-view.tsx';

interface KeyDetailProps {
  name: string;
  onSaved(): void;
  onDeleted(): void;
}

export function KeyDetail({ name, onSaved, onDeleted }: KeyDetailProps) {
  const { grants } = useSession();
  const query = useLiveKey(name);
  const [editing, setEditing] = useState(false);
  const editButton = useRef<HTMLButtonElement>(null);
  const wasEditing = useRef(false);
  // Closing the editor removes the focused element.
  useLayoutEffect(() => {
    if (wasEditing.current) editButton.current?.focus();
    wasEditing.current = editing;
  }, [editing]);
  const stopEditing = () => {
    setEditing(false);
    query.refresh();
  };
  const saved = () => {
    stopEditing();
    onSaved();
  };
  const actions = query.data && !editing && (
    <>
      <button type="button" ref={editButton} onClick={() => setEditing(true)}>
        Edit
      </button>
      <DeleteKey name={name} revision={query.data.revision} onDeleted={onDeleted} />
    </>
  );
  return (
    <Card
      title={name}
      reveal
      actions={allows(grants, 'readwrite', parseKey(name)) ? actions : <small>Read-only</small>}
    >
      {editing ? (
        <>
          <UpdateFailure error={query.error} what="the key" />
          <KeyEditor name={name} current={query.data} onSaved={saved} onCancel={stopEditing} />
        </>
      ) : (
        <Loaded query={query} what="the key">
          {(stored) => <Contents name={name} stored={stored} />}
        </Loaded>
      )}
    </Card>
  );
}

function Contents({ name, stored }: { name: string; stored: StoredKey | null }) {
  if (stored === null) {
    return (
      <Empty icon="file" title="This key does not exist">
        It may have been deleted, or have expired.
      </Empty>
    );
  }
  const facts = {
    'Content type': stored.contentType,
    Size: byteText(stored.value.length),
    Expires: <Expiry stored={stored} />,
    Lease: stored.lease && <code>{stored.lease}</code>,
    Version: countText(stored.version),
    Revision: stored.revision,
    Shard: <ShardName id={stored.shard} />,
    Slot: slotOfKey(parseKey(name)),
  };
  return (
    <>
      <Facts facts={facts} />
      <ValueView name={name} stored={stored} />
    </>
  );
}

function DeleteKey({ name, revision, onDeleted }: Omit<KeyDetailProps, 'onSaved'> & { revision: string }) {
  const { client } = useSession();
  const [seen, setSeen] = useState(revision);
  // A key that is written all the time is never still at the revision that the user has seen.
  const [atAnyRevision, setAtAnyRevision] = useState(false);
  const hasChanged = revision !== seen;
  const open = () => {
    setSeen(revision);
    setAtAnyRevision(false);
  };
  return (
    <ConfirmButton
      variant="danger"
      label="Delete"
      title="Delete this key?"
      action="Delete key"
      blocked={hasChanged && !atAnyRevision}
      whenObsolete="The key is gone, or your token may no longer delete it."
      onOpen={open}
      onConfirm={() => client.delete(parseKey(name), atAnyRevision ? {} : { ifMatch: seen }).then(onDeleted)}
    >
      <p>
        <code>{name}</code> will be deleted{!atAnyRevision && ` if it is still at revision ${seen}`}. This cannot be
        undone.
      </p>
      {hasChanged && (
        <Notice tone="warning">
          <p>The key has changed since you opened this dialog. Its writer may create it again.</p>
          <Checkbox label="Delete it, whatever its value" checked={atAnyRevision} onChange={setAtAnyRevision} />
        </Notice>
      )}
    </ConfirmButton>
  );
}
