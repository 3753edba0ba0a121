/** Condenses a shard's finished verification into the command that records it in the controller. */
import type { ControllerCommand, ShardEntry } from '../../../shardctrl/index.ts';
import type { VerifyRepair } from '../../api/index.ts';
import { formatNodeList } from './difference.ts';
import type { ShardVerification } from './shard-verification.ts';

const MAX_TEXT_LENGTH = 500;

export type ShardResult = Extract<ControllerCommand, { kind: 'record_verification' }>;

/** The texts leave out the details of differences and errors, which can contain keys. */
export function shardResult(
  { id, members }: ShardEntry,
  verification: ShardVerification,
  repair?: VerifyRepair,
): ShardResult {
  const { index, replicas, differences } = verification.view();
  // Only the verification of a plan looks for leftover rows, so no other one could confirm or clear them.
  const found = differences.filter(({ kind }) => kind !== 'remains' && kind !== 'more');
  const own = found.filter(({ kind }) => kind !== 'replicas' && kind !== 'record');
  const nodes = [...new Set((own.length > 0 ? own : found).flatMap((each) => each.nodes))].sort();
  const what = `${own.length > 0 ? 'corrupt' : 'different'} data on ${formatNodeList(nodes)}`;
  const action =
    repair === undefined
      ? ''
      : repair.state === 'started'
        ? `, rebuilding ${repair.node}`
        : `, files kept: ${repair.reason}`;
  const missed = replicas.filter(({ state }) => state !== 'read').map(({ node }) => node);
  const unread = index === null ? 'the shard was unavailable' : `${formatNodeList(missed)} could not be scanned`;
  return {
    kind: 'record_verification',
    shard: id,
    seen: members.map(({ replica }) => replica),
    index,
    difference: found.length === 0 ? null : `${what}${action}`.slice(0, MAX_TEXT_LENGTH),
    unread: verification.complete ? null : unread,
    rebuilding: repair?.state === 'started' ? repair.node : null,
  };
}
