/** The keys and bytes under a prefix, by folder. */
import { useState } from 'preact/hooks';
import type { UsageView } from '../../client/index.ts';
import { byteText, percentText, plural } from '../lib/format.ts';
import { keyText, parseKey } from '../lib/key-text.ts';
import { useQuery } from '../lib/query.ts';
import { href, type Params } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { Button } from '../ui/controls.tsx';
import { Bar } from '../ui/indicators.tsx';
import { Card, Page } from '../ui/layout.tsx';
import { Empty, Loaded } from '../ui/states.tsx';
import { type Column, numeric, Table } from '../ui/table.tsx';
import { allows, grantedPrefixes } from './grants.ts';
import { Breadcrumbs, PrefixSearch } from './keys-page.tsx';

type Folder = UsageView['folders'][number];

const nameOf = ({ prefix, prefix_encoding }: Folder): string => keyText(Buffer.from(prefix, prefix_encoding));

const FolderLink = ({ name }: { name: string }) => (
  <a class="mono wrapped" href={href('sizes', { prefix: name })}>
    {name}
  </a>
);

export function SizesPage({ params: { prefix = '' } }: { params: Params }) {
  const { grants } = useSession();
  return (
    <Page title="Sizes" subtitle="Which prefixes use the space. Sizes count keys and values once, before compression.">
      <PrefixSearch page="sizes" label="Prefix" prefix={prefix} />
      <Breadcrumbs page="sizes" prefix={prefix} />
      {allows(grants, 'read', parseKey(prefix)) ? (
        <Folders key={prefix} prefix={prefix} />
      ) : (
        <Granted prefix={prefix} />
      )}
    </Page>
  );
}

function Granted({ prefix }: { prefix: string }) {
  const names = grantedPrefixes(useSession().grants, parseKey(prefix)).map(keyText);
  if (names.length === 0) return <Empty icon="lock" title="Your token cannot read this prefix" />;
  const columns: Column<string>[] = [{ title: 'Prefix', cell: (name) => <FolderLink name={name} /> }];
  return (
    <Card title="Prefixes that your token may read">
      <Table columns={columns} rows={names} rowKey={(name) => name} />
    </Card>
  );
}

/** Does not poll, because a measurement keeps every shard busy for up to a second. */
function Folders({ prefix }: { prefix: string }) {
  const { client } = useSession();
  const [clicks, setClicks] = useState(0);
  const query = useQuery((options) => client.admin.usage({ prefix: parseKey(prefix), ...options }), {
    everyMs: null,
    input: clicks,
  });
  const refresh = <Button onClick={() => setClicks(clicks + 1)}>Measure again</Button>;
  return (
    <Card title="Folders" actions={refresh}>
      <Loaded query={query} what="the sizes">
        {(usage) => <Usage usage={usage} prefix={prefix} />}
      </Loaded>
    </Card>
  );
}

function Usage({ usage: { keys, bytes, exact, folders, more }, prefix }: { usage: UsageView; prefix: string }) {
  if (keys === 0) return <Empty icon="keys" title={prefix ? 'No keys with this prefix' : 'No keys yet'} />;
  const columns: Column<Folder>[] = [
    { title: 'Prefix', cell: (folder) => <FolderLink name={nameOf(folder)} /> },
    numeric('Keys', (folder) => folder.keys),
    numeric('Size', (folder) => folder.bytes, byteText),
    {
      title: 'Share',
      cell: (folder) => <Bar share={folder.bytes / bytes} label={percentText(folder.bytes / bytes)} />,
    },
  ];
  return (
    <>
      <p>
        {exact ? 'In all' : 'In all, an estimated'} <a href={href('keys', { prefix })}>{plural(keys, 'key')}</a> of{' '}
        {byteText(bytes)}.{more && ' Only the largest folders are shown.'}
      </p>
      {folders.length > 0 && <Table columns={columns} rows={folders} rowKey={nameOf} />}
    </>
  );
}
