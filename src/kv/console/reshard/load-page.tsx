/** The slots and keys that receive the most requests, and the keys that transactions wait for. */

import { useState } from 'preact/hooks';
import { listText } from '../../api/text/list.ts';
import type { HotView } from '../../client/index.ts';
import { percentText, rateText, sentence } from '../lib/format.ts';
import { keyText } from '../lib/key-text.ts';
import { useQuery } from '../lib/query.ts';
import { href } from '../lib/route.ts';
import { useCluster, useSession } from '../lib/session.ts';
import { Segments } from '../ui/controls.tsx';
import { ShardName } from '../ui/indicators.tsx';
import { Card, Page } from '../ui/layout.tsx';
import { Empty, Loaded, Notice } from '../ui/states.tsx';
import { type Column, numeric, Table } from '../ui/table.tsx';
import { SlotMap } from './slot-map.tsx';

type HotKey = HotView['keys'][number];
type ContendedKey = HotView['contended_keys'][number];

const nameOf = ({ key, key_encoding }: HotKey | ContendedKey): string => keyText(Buffer.from(key, key_encoding));

const LOCATION: Column<{ readonly slot: number; readonly shard: string }>[] = [
  { title: 'Slot', cell: ({ slot }) => slot },
  { title: 'Shard', cell: ({ shard }) => <ShardName id={shard} /> },
];
const SLOT_COLUMNS: Column<HotView['slots'][number]>[] = [
  ...LOCATION,
  numeric('Reads/s', (slot) => slot.reads_per_s, rateText),
  numeric('Writes/s', (slot) => slot.writes_per_s, rateText),
  numeric('Share', (slot) => slot.share, percentText),
];
const LOCATED_KEY: Column<HotKey | ContendedKey>[] = [
  {
    title: 'Key',
    cell: (key) => (
      <a class="mono wrapped" href={href('keys', { key: nameOf(key) })}>
        {nameOf(key)}
      </a>
    ),
  },
  ...LOCATION,
];
const KEY_COLUMNS: Column<HotKey>[] = [...LOCATED_KEY, numeric('Requests/s', (key) => key.requests_per_s, rateText)];
const WAIT_COLUMNS: Column<ContendedKey>[] = [...LOCATED_KEY, numeric('Waits/s', (key) => key.waits_per_s, rateText)];

export function LoadPage() {
  const { client } = useSession();
  const [period, setPeriod] = useState<'Current' | 'Sustained'>('Current');
  const query = useQuery((options) => client.admin.hot({ limit: 12, recent: period === 'Current', ...options }), {
    input: period,
  });
  return (
    <Page
      title="Hot spots"
      subtitle="The slots and keys that receive the most requests, and the keys that transactions wait for."
      actions={<Segments label="Period" options={['Current', 'Sustained']} value={period} onChange={setPeriod} />}
    >
      <Loaded query={query} what="the request rates">
        {(hot) => <HotSpots hot={hot} />}
      </Loaded>
    </Page>
  );
}

function HotSpots({ hot }: { hot: HotView }) {
  const { admin } = useSession();
  const { shards, balance } = useCluster().cluster;
  const silent = [...hot.silent_nodes, ...hot.silent_shards];
  const keys = hot.keys.toSorted((a, b) => b.requests_per_s - a.requests_per_s);
  const contended = hot.contended_keys;
  const averaging =
    hot.rate_window_s === undefined
      ? `Moving average with a half-life of ${hot.half_life_s} s`
      : `Average of the last ${hot.rate_window_s} s`;
  const idle = <Empty icon="load" title="No recent requests" />;
  const noKeys = admin ? idle : <Empty icon="lock" title="No hot keys that your token can read" />;
  const noWaits = (
    <Empty icon="lock" title={admin ? 'No recent waits' : 'No waits for keys that your token can read'} />
  );
  return (
    <>
      {silent.length > 0 && (
        <Notice tone="warning">{sentence(`these rates lack ${listText(silent)}, which did not report.`)}</Notice>
      )}
      {(balance?.state === 'unbalanced' || balance?.state === 'stuck') && (
        <Notice tone="warning">{sentence(balance.detail)}</Notice>
      )}
      <Card title="Load by slot" subtitle="A larger dot is a hotter slot.">
        <SlotMap owners={shards} hot={hot.slots} />
      </Card>
      <div class="columns">
        <Card title="Hot slots" subtitle={averaging}>
          {hot.slots.length === 0 ? (
            idle
          ) : (
            <Table columns={SLOT_COLUMNS} rows={hot.slots} rowKey={({ slot }) => slot} />
          )}
        </Card>
        <Card title="Hot keys" subtitle={`${averaging}, estimated from a sample`}>
          {keys.length === 0 ? noKeys : <Table columns={KEY_COLUMNS} rows={keys} rowKey={nameOf} />}
        </Card>
      </div>
      <Card title="Keys that transactions wait for" subtitle={averaging}>
        {contended.length === 0 ? noWaits : <Table columns={WAIT_COLUMNS} rows={contended} rowKey={nameOf} />}
      </Card>
    </>
  );
}
