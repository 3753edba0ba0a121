/** Starts the rebuild of a replica that a verification has found to differ from an agreeing majority. */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { checkSurvivors, groupOf, type MajorityView } from '../../../shardctrl/index.ts';
import type { VerifyRepair } from '../../api/index.ts';
import type { ControllerClient } from '../../cluster/map/controller-client.ts';
import { agreeingMajority, type NodeReport } from './compare-replicas.ts';
import { formatNodeList } from './difference.ts';

const PROPOSE_TIMEOUT_MS = 10_000;

interface RepairOptions extends Pick<MajorityView, 'map' | 'shards'> {
  readonly controller: Pick<ControllerClient, 'propose'>;
  readonly leaderOf: (shard: GroupId) => NodeId | null;
  /**
   * Rebuild only a replica that contradicts its own checksums or digests. One that merely differs from the others may
   * be the one that is right, so discarding it is left to an operator.
   */
  readonly corruptOnly: boolean;
}

const failed = (reason: string): VerifyRepair => ({ state: 'failed', reason });

/** `map` is the one under which the reports were collected. Nothing is rebuilt if the members have changed since. */
export async function repairShard(
  { map, shards, controller, leaderOf, corruptOnly }: RepairOptions,
  shard: GroupId,
  reports: readonly NodeReport[],
): Promise<VerifyRepair> {
  const { members } = groupOf(map, shard)!;
  const majority = agreeingMajority(reports, members.length);
  if (majority === null) return failed('no majority of intact replicas agrees');
  const outliers = reports.map(({ node }) => node).filter((node) => !majority.includes(node));
  const corrupt = reports.filter(({ value }) => value.findingCount > 0).map(({ node }) => node);
  // The leader goes first, because a new replica is copied from it.
  const node = outliers.find((outlier) => outlier === leaderOf(shard)) ?? corrupt[0] ?? outliers[0];
  if (node === undefined) return failed('no replica differs from the majority');
  if (corruptOnly && !corrupt.includes(node)) return failed(`the replica on ${node} is not provably corrupt`);
  const reason = await checkSurvivors({ map, shards, healthy: (other) => majority.includes(other) }, shard, node);
  if (reason !== null) return failed(reason);
  const seen = members.map(({ replica }) => replica);
  const cause = `verification found that ${node} differs from ${formatNodeList(majority)}`;
  const command = { kind: 'rebuild_replica', group: shard, node, seen, cause } as const;
  const outcome = await controller.propose(command, PROPOSE_TIMEOUT_MS);
  if (outcome.kind !== 'result') return failed('the controller did not confirm the rebuild');
  const { result } = outcome;
  if (result.kind === 'change_started') return { state: 'started', node, epoch: result.epoch };
  return failed('detail' in result ? result.detail : `the controller rejected the rebuild: ${result.kind}`);
}
