/** What the scenes about members have in common: a cluster with nothing wrong, and orders that the controller's own doings may get ahead of. */
import type { AdminService, Result } from '../../../../src/kv/node/index.js';
import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { type ShardMap, shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { answersOf, TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { hostsOf, newestMap } from '../../cluster/newest-map.js';
import { CALM_LIMIT_MS, type Run } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { unharmedMap } from './healthy-map.js';

/** As few as may do without one. */
export const MEMBERS_MIN = 3;

export const mapOf = ({ cluster }: Run): ShardMap => newestMap(cluster.nodes)!;

export const membersOf = (run: Run, group: GroupId): readonly NodeId[] => hostsOf(mapOf(run), group);

export const strangersTo = (run: Run, group: GroupId): readonly NodeId[] =>
  mapOf(run).nodes.flatMap(({ id }) => (membersOf(run, group).includes(id) ? [] : [id]));

export const leaderNodeOf = ({ cluster }: Run, group: GroupId): NodeId | undefined =>
  newestLeaderOf(cluster.replicas(), group)?.node;

/** Every node of the cluster can be counted on, and the controller can do without any one of them. */
export const isAllWell = (run: Run): boolean => (unharmedMap(run)?.controller.members.length ?? 0) >= MEMBERS_MIN;

/** null: it was not taken. Replicas are evened out by themselves at any time, after which an order may make no sense any more. */
export async function order<T>(run: Run, call: (admin: AdminService) => Promise<Result<T>>): Promise<T | null> {
  const [answer] = (await answersOf(run, (admin) => [call(admin)])) ?? [];
  if (answer?.ok === false && answer.error.code === 'internal') run.fail(`an order is answered ${answer.error.detail}`);
  return answer?.ok === true ? (answer.value as T) : null;
}

/** True: it has begun. */
export const beginChange = async (run: Run, shard: GroupId, add: NodeId[], remove: NodeId[]): Promise<boolean> =>
  (await order(run, (admin) => admin.changeMembers({ id: shardName(shard), add, remove }, TIMEOUT_MS))) !== null;

/** `after`: in words, what has to be over. */
export async function awaitOrder({ cluster, fail, until }: Run, after: string): Promise<boolean> {
  const inOrder = await until(() => cluster.inOrder(), CALM_LIMIT_MS);
  if (!inOrder) fail(`no order after ${after}: ${cluster.describe()}`);
  return inOrder;
}

/** True: it is over. */
export const change = async (run: Run, shard: GroupId, add: NodeId[], remove: NodeId[]): Promise<boolean> =>
  (await beginChange(run, shard, add, remove)) &&
  awaitOrder(run, `${shardName(shard)} was changed by +${add} -${remove}`);

/** A node that could become a member of the shard: where all are, one is taken out for that. null: there is none. */
export async function findNewcomer(run: Run, shard: GroupId, random: SimRandom): Promise<NodeId | null> {
  const strangers = strangersTo(run, shard);
  if (strangers.length > 0) return random.pick(strangers);
  const node = random.pick(membersOf(run, shard));
  return (await change(run, shard, [], [node])) ? node : null;
}
