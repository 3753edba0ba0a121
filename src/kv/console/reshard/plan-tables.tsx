/** The details of a plan: its moves, the resulting shards, replica changes and warnings. */
import type { ComponentChildren } from 'preact';
import type { PlanMoveView, PlanView } from '../../client/index.ts';
import { byteText, countText, durationText, sentence } from '../lib/format.ts';
import { useCluster } from '../lib/session.ts';
import { Badge, Bar, ShardName } from '../ui/indicators.tsx';
import { Notice } from '../ui/states.tsx';
import { type Column, numeric, Table } from '../ui/table.tsx';
import { movedSlots } from './slot-layout.ts';

const PAGE_SIZE = 10;

const change = (before: ComponentChildren, after: ComponentChildren) =>
  before === after ? (
    after
  ) : (
    <>
      {before} <span class="muted arrow">→</span> {after}
    </>
  );

export const DIRECTION: Column<{ readonly from: string; readonly to: string }> = {
  title: 'Move',
  cell: ({ from, to }) => change(<ShardName id={from} />, <ShardName id={to} />),
};

export const METHOD: Column<Pick<PlanMoveView, 'method'>> = {
  title: 'Method',
  cell: ({ method }) => (method === 'split' ? 'Split' : 'Copy'),
};

export function Moves({ plan }: { plan: PlanView }) {
  const { shards } = useCluster().cluster;
  const columns: Column<PlanMoveView>[] = [
    DIRECTION,
    METHOD,
    {
      title: 'Phase',
      cell: (move) => (
        <span title={move.ending?.why}>
          <Badge state={move.phase} />
        </span>
      ),
    },
    {
      title: 'Progress',
      cell: (move) => <Bar label={`Move ${move.id}`} share={movedSlots(move, shards) / move.slot_count} />,
    },
    numeric('Slots', (move) => move.slot_count),
    numeric('Keys moved', (move) => move.keys),
    numeric('Data', (move) => move.bytes, byteText),
    numeric('Longest pause', (move) => move.pause_ms, durationText),
    numeric('Time left', (move) => move.eta_ms, durationText),
  ];
  return (
    plan.moves.length > 0 && <Table columns={columns} rows={plan.moves} rowKey={({ id }) => id} pageSize={PAGE_SIZE} />
  );
}

export function Outcome({ plan }: { plan: PlanView }) {
  const fateOf = (shard: string) => {
    const members = plan.new_shards?.find(({ id }) => id === shard)?.members;
    const source = plan.moves.find(({ to, method }) => to === shard && method === 'split')?.from;
    if (members) return `${source ? `Split off ${source}` : 'New'}, on ${members.join(', ')}`;
    if (!plan.retired_shards?.includes(shard)) return 'Kept';
    return plan.ended === undefined ? 'To be retired' : 'Retired';
  };
  return (
    <Table
      rows={plan.balance ?? []}
      rowKey={({ shard }) => shard}
      pageSize={PAGE_SIZE}
      columns={[
        { title: 'Shard', cell: ({ shard }) => <ShardName id={shard} /> },
        { title: 'Result', cell: ({ shard }) => fateOf(shard) },
        { title: 'Slots', cell: (row) => change(countText(row.slots_before), countText(row.slots_after)) },
        { title: 'Keys', cell: (row) => change(countText(row.keys_before), countText(row.keys_after)) },
        { title: 'Data', cell: (row) => change(byteText(row.bytes_before), byteText(row.bytes_after)) },
      ]}
    />
  );
}

export const ReplicaChanges = ({ plan }: { plan: PlanView }) =>
  plan.replica_changes && (
    <Table
      rows={plan.replica_changes}
      rowKey={({ shard }) => shard}
      pageSize={PAGE_SIZE}
      columns={[
        { title: 'Shard', cell: ({ shard }) => <ShardName id={shard} /> },
        { title: 'Replicas', cell: ({ before, after }) => change(before.join(', '), after.join(', ')) },
        { title: 'Phase', cell: ({ phase }) => <Badge state={phase} /> },
      ]}
    />
  );

export const PlanWarnings = ({ plan }: { plan: PlanView }) => (
  <>
    {plan.reason && <Notice tone={plan.state === 'failed' ? 'error' : 'info'}>{sentence(plan.reason)}</Notice>}
    {plan.warnings?.map((warning) => (
      <Notice key={warning} tone="warning">
        {sentence(warning)}
      </Notice>
    ))}
  </>
);
