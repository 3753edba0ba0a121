/** Queries and admin requests for scenarios that change membership. */
import type { AdminService, Result } from '../../../../src/kv/node/index.js';
import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { type ShardMap, shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { answersOf, TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { hostsOf, newestMap } from '../../cluster/newest-map.js';
import { CALM_LIMIT_MS, type Run } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { unharmedMap } from './healthy-map.js';

/** The smallest group that tolerates a failure. */
export const MEMBERS_MIN = 3;

export const mapOf = ({ cluster }: Run): ShardMap => newestMap(cluster.nodes)!;

export const membersOf = (run: Run, group: GroupId): readonly NodeId[] => hostsOf(mapOf(run), group);

export const strangersTo = (run: Run, group: GroupId): readonly NodeId[] =>
  mapOf(run).nodes.flatMap(({ id }) => (membersOf(run, group).includes(id) ? [] : [id]));

export const leaderNodeOf = ({ cluster }: Run, group: GroupId): NodeId | undefined =>
  newestLeaderOf(cluster.replicas(), group)?.node;

/** True if all nodes are healthy and the controller tolerates a failure. */
export const isAllWell = (run: Run): boolean => (unharmedMap(run)?.controller.members.length ?? 0) >= MEMBERS_MIN;

/** Returns null if the request is rejected, which is allowed because automatic rebalancing may have invalidated it. */
export async function order<T>(run: Run, call: (admin: AdminService) => Promise<Result<T>>): Promise<T | null> {
  const [answer] = (await answersOf(run, (admin) => [call(admin)])) ?? [];
  if (answer?.ok === false && answer.error.code === 'internal')
    run.fail(`admin request failed: ${answer.error.detail}`);
  return answer?.ok === true ? (answer.value as T) : null;
}

/** Returns true if the change was accepted. */
export const beginChange = async (run: Run, shard: GroupId, add: NodeId[], remove: NodeId[]): Promise<boolean> =>
  (await order(run, (admin) => admin.changeMembers({ id: shardName(shard), add, remove }, TIMEOUT_MS))) !== null;

/** Waits for the cluster to settle, or fails the run. `after` describes the preceding step. */
export async function awaitOrder({ cluster, fail, until }: Run, after: string): Promise<boolean> {
  const inOrder = await until(() => cluster.inOrder(), CALM_LIMIT_MS);
  if (!inOrder) fail(`cluster did not settle after ${after}: ${cluster.describe()}`);
  return inOrder;
}

/** Returns true once the change has finished. */
export const change = async (run: Run, shard: GroupId, add: NodeId[], remove: NodeId[]): Promise<boolean> =>
  (await beginChange(run, shard, add, remove)) &&
  awaitOrder(run, `${shardName(shard)} was changed by +${add} -${remove}`);

/** Returns a node that can join the shard, removing a member first if necessary. null if that fails. */
export async function findNewcomer(run: Run, shard: GroupId, random: SimRandom): Promise<NodeId | null> {
  const strangers = strangersTo(run, shard);
  if (strangers.length > 0) return random.pick(strangers);
  const node = random.pick(membersOf(run, shard));
  return (await change(run, shard, [], [node])) ? node : null;
}
