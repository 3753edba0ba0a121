/** The key browser: a list of keys beside the selected one. */
import { useEffect, useState } from 'preact/hooks';
import { keyText, parseKey } from '../lib/key-text.ts';
import { href, navigate, type PageName, type Params } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { Button, Form } from '../ui/controls.tsx';
import { Icon } from '../ui/icon.tsx';
import { Card, Page } from '../ui/layout.tsx';
import { Empty } from '../ui/states.tsx';
import { KeyDetail } from './key-detail.tsx';
import { KeyEditor } from './key-editor.tsx';
import { KeyList } from './key-list.tsx';
import { ListControls } from './list-controls.tsx';
import { folderOf } from './listing.ts';

export function KeysPage({ params }: { params: Params }) {
  const { grants } = useSession();
  const { key, from, order, prefix = keyText(folderOf(parseKey(key ?? ''))) } = params;
  const [writes, setWrites] = useState(0);
  const create = grants.some(({ access }) => access === 'readwrite') && (
    <Button class="primary" onClick={() => navigate('keys', { prefix, new: 'true' })}>
      <Icon name="plus" />
      New key
    </Button>
  );
  return (
    <Page title="Keys" subtitle="Browse by prefix. Keys and values update as they change." actions={create}>
      <div class="key-browser">
        <section class="card" aria-label="Key list">
          <PrefixSearch page="keys" label="Prefix" prefix={prefix} />
          <Breadcrumbs page="keys" prefix={prefix} />
          <ListControls key={prefix} params={{ prefix, order, key }} writes={writes} />
          <KeyList key={href('keys', { prefix, from, order })} params={{ prefix, from, order, key }} />
        </section>
        <Selection params={{ ...params, prefix }} onWritten={() => setWrites((count) => count + 1)} />
      </div>
    </Page>
  );
}

function Selection({ params, onWritten }: { params: Params; onWritten(): void }) {
  const { key, from, order, prefix = '' } = params;
  const deselect = () => navigate('keys', { prefix, from, order });
  const viewAtRender = location.hash;
  const deleted = () => {
    onWritten();
    // The user may have moved on while the deletion was in flight.
    if (location.hash === viewAtRender) deselect();
  };
  const created = (name: string) => {
    onWritten();
    navigate('keys', { key: name });
  };
  if (key) return <KeyDetail key={key} name={key} onSaved={onWritten} onDeleted={deleted} />;
  if (params.new) {
    return (
      <Card title="New key" reveal>
        <KeyEditor name={prefix} current={null} onSaved={created} onCancel={deselect} />
      </Card>
    );
  }
  return (
    <div class="card placeholder">
      <Empty icon="file" title="No key selected">
        Choose a key to see its value.
      </Empty>
    </div>
  );
}

export function PrefixSearch({ page, label, prefix }: { page: PageName; label: string; prefix: string }) {
  const [text, setText] = useState(prefix);
  useEffect(() => setText(prefix), [prefix]);
  return (
    <Form onSubmit={() => navigate(page, { prefix: text })}>
      <input
        type="search"
        aria-label={label}
        placeholder={`Type a ${label.toLowerCase()} and press Enter`}
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
    </Form>
  );
}

export function Breadcrumbs({ page, prefix }: { page: PageName; prefix: string }) {
  const parts = prefix.match(/[^/]*\/|[^/]+/g) ?? [];
  return (
    <nav class="breadcrumbs" aria-label="Folders">
      <a href={href(page)}>All keys</a>
      {parts.map((part, i) => (
        <a key={i} href={href(page, { prefix: parts.slice(0, i + 1).join('') })}>
          <Icon name="next" />
          {keyText(parseKey(part))}
        </a>
      ))}
    </nav>
  );
}
