/** Describes a recovery to the operator. */

import { crc32c } from 'node:zlib';
import { namesOfWorkers } from '../../../raft/transport/worker-id.ts';
import { groupLabel, intersectSlots } from '../../../shardctrl/index.ts';
import type { RecoveryView } from '../../api/index.ts';
import type { ClusterClock } from '../../cluster/time/cluster-clock.ts';
import type { TransactionPlan } from './doubtful-transactions.ts';
import type { Ownership, Shard } from './ownership.ts';
import type { Survey, SurveyedGroup } from './survey.ts';

export interface Assessment {
  readonly survey: Survey;
  readonly shards: readonly Shard[];
  readonly ownership: Ownership;
  readonly transactions: TransactionPlan;
}

/** Covers what the operator agrees to: the cluster, the lost nodes, and the log from which each group continues. */
export function confirmationCode({ reports, lost, controller, shards }: Survey): string {
  const broken = [controller, ...shards].filter(({ state }) => state !== 'intact');
  const logs = broken.map(({ group, node, lastIndex }) => [group, node, lastIndex]);
  return crc32c(JSON.stringify([reports[0]!.clusterId, lost, logs]))
    .toString(16)
    .padStart(8, '0');
}

export function recoveryView(
  state: RecoveryView['state'],
  { survey, shards, ownership, transactions }: Assessment,
  clock: ClusterClock,
): RecoveryView {
  const keysOf = ({ group, copies }: Shard): number =>
    copies
      .filter(({ slots }) => intersectSlots(slots, ownership.slots.get(group)!).length > 0)
      .reduce((sum, { keys }) => sum + keys, 0);
  return {
    state,
    confirm: state === 'preview' ? confirmationCode(survey) : null,
    lost: namesOfWorkers(survey.lost, [...survey.lost, ...survey.reports.map(({ node }) => node.id)]),
    survivors: survey.reports.map(({ node }) => node.id),
    groups: [
      groupView(survey.controller, null, clock),
      ...shards.map((shard) => groupView(shard, keysOf(shard), clock)),
    ],
    slots: state === 'not_needed' ? [] : ownership.findings,
    transactions: state === 'not_needed' ? [] : transactions.findings,
    transactions_complete: state === 'not_needed' || transactions.isComplete,
  };
}

const groupView = (
  { group, state, node, lastIndex, clockMs }: SurveyedGroup,
  keys: number | null,
  clock: ClusterClock,
) => ({
  group: groupLabel(group),
  state,
  node,
  last_index: lastIndex,
  last_change: clockMs === 0 ? null : clock.dateOf(clockMs),
  keys,
});
