/** The table of shards, with leadership transfer. */
import { useState } from 'preact/hooks';
import { byteText, rateText } from '../lib/format.ts';
import { useCluster, useSession } from '../lib/session.ts';
import { Select } from '../ui/controls.tsx';
import { ConfirmButton } from '../ui/dialog.tsx';
import { Badge, ShardName } from '../ui/indicators.tsx';
import { Page } from '../ui/layout.tsx';
import { type Column, numeric, Table } from '../ui/table.tsx';
import { Replica, type Shard } from './replica.tsx';

const COLUMNS: readonly Column<Shard>[] = [
  { title: 'Shard', cell: ({ id }) => <ShardName id={id} /> },
  { title: 'State', cell: ({ state }) => <Badge state={state} /> },
  {
    title: 'Replicas',
    cell: ({ members }) =>
      members
        .toSorted((a, b) => a.node.localeCompare(b.node))
        .map((member) => <Replica key={member.node} member={member} name={member.node} />),
  },
  numeric('Lag', ({ leader, members }) => (leader === null ? null : Math.max(...members.map(({ lag }) => lag ?? 0)))),
  numeric('Slots', (shard) => shard.slot_count),
  numeric('Keys', (shard) => shard.keys),
  numeric('Data', (shard) => shard.bytes, byteText),
  numeric('Reads/s', (shard) => shard.reads_per_s, rateText),
  numeric('Writes/s', (shard) => shard.writes_per_s, rateText),
];
const ACTIONS: Column<Shard> = { title: 'Leadership', cell: (shard) => <TransferLeader shard={shard} /> };

export const ShardsPage = () => (
  <Page title="Shards" subtitle="Each shard is a Raft group that stores the keys of its slots.">
    <div class="card">
      <ShardTable shards={useCluster().cluster.shards} />
    </div>
  </Page>
);

export const ShardTable = ({ shards }: { shards: readonly Shard[] }) => (
  <>
    <Table columns={[...COLUMNS, useSession().admin && ACTIONS]} rows={shards} rowKey={({ id }) => id} />
    <small>Reads/s and writes/s count keys, averaged over the last {useCluster().cluster.rate_window_s} s.</small>
  </>
);

function TransferLeader({ shard }: { shard: Shard }) {
  const { client } = useSession();
  const { refresh } = useCluster();
  const followers = shard.members
    .filter(({ role, state }) => role === 'follower' && state === 'ok')
    .map(({ node }) => node);
  // Fixed while the dialog is open, so that the choice does not change under the user.
  const [choice, setChoice] = useState({ options: followers, value: '' });
  return (
    <ConfirmButton
      label="Transfer"
      title={`Transfer the leadership of ${shard.id}?`}
      action="Transfer leadership"
      isObsolete={shard.leader === choice.value || !shard.members.some(({ node }) => node === choice.value)}
      whenObsolete={`${choice.value} is no longer a follower of ${shard.id}.`}
      disabled={shard.leader === null || followers.length === 0}
      onOpen={() => setChoice({ options: followers, value: followers[0]! })}
      onConfirm={() => client.admin.transferLeader(shard.id, choice.value).then(refresh)}
    >
      <p>Requests to this shard wait briefly while its leader hands over.</p>
      <Select label="New leader" {...choice} onChange={(value) => setChoice({ ...choice, value })} />
    </ConfirmButton>
  );
}
