/** Queries and admin requests for scenarios that change membership. */

import type { AdminService, Result } from '../../../../src/kv/node/index.ts';
import type { GroupId, NodeId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { type ShardMap, shardName } from '../../../../src/shardctrl/index.ts';
import { callAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { hostsOf, newestMap } from '../../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { healthyMap } from './healthy-map.ts';

/** The smallest group that tolerates a failure. */
export const MIN_MEMBERS = 3;

export const mapOf = ({ cluster }: RunContext): ShardMap => newestMap(cluster.nodes)!;

export const membersOf = (run: RunContext, group: GroupId): readonly NodeId[] => hostsOf(mapOf(run), group);

export const nonMembersOf = (run: RunContext, group: GroupId): readonly NodeId[] =>
  mapOf(run).nodes.flatMap(({ id }) => (membersOf(run, group).includes(id) ? [] : [id]));

export const leaderNodeOf = ({ cluster }: RunContext, group: GroupId): NodeId | undefined =>
  newestLeaderOf(cluster.replicas(), group)?.node;

/** True if all nodes are healthy and the controller tolerates a failure. */
export const isFaultTolerant = (run: RunContext): boolean =>
  (healthyMap(run)?.controller.members.length ?? 0) >= MIN_MEMBERS;

/** Returns null if the request is rejected, which is allowed because automatic rebalancing may have invalidated it. */
export async function tryAdmin<T>(
  run: RunContext,
  call: (admin: AdminService) => Promise<Result<T>>,
): Promise<T | null> {
  const [result] = (await callAdmin(run, (admin) => [call(admin)])) ?? [];
  if (result?.ok === false && result.error.code === 'internal')
    run.fail(`admin request failed: ${result.error.detail}`);
  return result?.ok === true ? (result.value as T) : null;
}

/** Returns true if the change was accepted. */
export const beginChange = async (run: RunContext, shard: GroupId, add: NodeId[], remove: NodeId[]): Promise<boolean> =>
  (await tryAdmin(run, (admin) => admin.changeMembers({ id: shardName(shard), add, remove }, TIMEOUT_MS))) !== null;

/** Waits for the cluster to settle, or fails the run. `after` describes the preceding step. */
export async function awaitSettled({ cluster, fail, until }: RunContext, after: string): Promise<boolean> {
  const isSettled = await until(() => cluster.isSettled(), RECOVERY_TIMEOUT_MS);
  if (!isSettled) fail(`cluster did not settle after ${after}: ${cluster.describe()}`);
  return isSettled;
}

/** Returns true once the change has finished. */
export const change = async (run: RunContext, shard: GroupId, add: NodeId[], remove: NodeId[]): Promise<boolean> =>
  (await beginChange(run, shard, add, remove)) &&
  awaitSettled(run, `${shardName(shard)} was changed by +${add} -${remove}`);

/** Returns a node that can join the shard, removing a member first if necessary. null if that fails. */
export async function findNonMember(run: RunContext, shard: GroupId, random: SeededRandom): Promise<NodeId | null> {
  const nonMembers = nonMembersOf(run, shard);
  if (nonMembers.length > 0) return random.pick(nonMembers);
  const node = random.pick(membersOf(run, shard));
  return (await change(run, shard, [], [node])) ? node : null;
}
