/** One key: its metadata and live value, with editing and deletion. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import { byteText, countText } from '../lib/format.ts';
import { parseKey } from '../lib/key-text.ts';
import { useSession } from '../lib/session.ts';
import { ConfirmButton } from '../ui/dialog.tsx';
import { ShardName } from '../ui/indicators.tsx';
import { Card, Facts } from '../ui/layout.tsx';
import { Empty, Loaded } from '../ui/states.tsx';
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
    <Card title={name} actions={allows(grants, 'readwrite', parseKey(name)) ? actions : <small>Read-only</small>}>
      <Loaded query={query} what="the key">
        {(stored) =>
          editing ? (
            <KeyEditor name={name} current={stored} onSaved={saved} onCancel={stopEditing} />
          ) : (
            <Contents name={name} stored={stored} />
          )
        }
      </Loaded>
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
  return (
    <ConfirmButton
      variant="danger"
      label="Delete"
      title="Delete this key?"
      action="Delete key"
      isObsolete={revision !== seen}
      whenObsolete="The key has changed or is gone. Go back to see its current state."
      onOpen={() => setSeen(revision)}
      onConfirm={() => client.delete(parseKey(name), { ifMatch: seen }).then(onDeleted)}
    >
      <p>
        <code>{name}</code> will be deleted if it is still at revision {seen}. This cannot be undone.
      </p>
    </ConfirmButton>
  );
}
