/** Chooses the replicas from which lists and read-only transactions read, and describes their failures. */
import type { GroupId, NodeId, Replica } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';
import type { ApiError } from '../../api/index.ts';
import type { Deadline } from '../../cluster/rpc/deadline.ts';
import type { Retry, RetryPolicy } from '../../cluster/rpc/retry.ts';
import type { RpcMethod } from '../../cluster/rpc/typed-rpc.ts';
import type { SnapshotOptions } from './snapshot-service.ts';

/** The timeout doubles after every second timeout, by which time more than one replica has been tried. */
export const LIST_RETRY: RetryPolicy = {
  delayMs: 25,
  maxDelayMs: 250,
  leavesFrozenPeer: true,
  attemptMs: (timeouts) => 2_000 * 2 ** Math.floor(timeouts / 2),
};

/**
 * Makes one attempt to read a shard. Resolves to the response and its node, or to null.
 * @param method its response is null if the replica cannot serve the request now
 * @param needsNoLeader true if the local replica can serve the request without a read barrier
 */
export async function readShard<Request extends { readonly shard: GroupId; readonly timeoutMs: number }, Response>(
  { maps, leaders, rpc, self }: SnapshotOptions,
  { retry, deadline }: { readonly retry: Retry; readonly deadline: Deadline },
  method: RpcMethod<Request, Response | null>,
  request: NoInfer<Omit<Request, 'timeoutMs'>> & { readonly shard: GroupId },
  needsNoLeader: (replica: Replica) => boolean = () => false,
): Promise<(Response & { readonly node: NodeId }) | null> {
  const readFrom = async (node: NodeId) => {
    const result = await retry.request(node, method, (timeoutMs) => ({ ...request, timeoutMs }) as unknown as Request);
    if (result.kind === 'lost') leaders.invalidate(request.shard, node);
    return result.kind === 'reply' && result.value !== null ? { ...result.value, node } : null;
  };
  const { shard } = request;
  const replica = leaders.localReplica(shard);
  const canReadLocally =
    replica !== undefined &&
    !(retry.attempt === 1 && leaders.prefersLeader(shard)) &&
    (needsNoLeader(replica) || leaders.canConfirmRead(replica));
  if (retry.attempt % 2 === 1 && canReadLocally) {
    const response = await readFrom(self);
    if (response !== null || deadline.isExpired()) return response;
  }
  const others = maps.replicasOf(shard).filter((node) => node !== self);
  // A node without a replica may not know the leader. The map lists the preferred leader first, which is a better guess
  // than any follower: a frozen follower would hold the read, although the shard works without it.
  const leader = leaders.leaderOf(shard) ?? rpc.suspectsLast(others)[0];
  // Try the leader first, then each member: any of them can serve a read, and the leader may be unreachable.
  const useLeader = leader !== undefined && leader !== self && retry.attempt === 1;
  const to = useLeader ? leader : (retry.pick(others) ?? (canReadLocally ? self : undefined));
  return to === undefined ? null : readFrom(to);
}

/** Describes a read that timed out for lack of a map, or because of `failedShards`. Otherwise returns null. */
export function unavailableError(
  { maps, outages }: SnapshotOptions,
  failedShards: readonly GroupId[],
  timeoutMs: number,
): ApiError | null {
  const { epoch } = maps;
  if (maps.map === null) {
    return { code: 'unavailable', detail: 'this node has no shard map: the controller is unreachable', epoch };
  }
  if (failedShards.length === 0) return null;
  const leaderless = failedShards.filter((shard) => outages.lacksLeader(shard));
  // Sorted so that the message does not depend on the order of the failures.
  const reported = (leaderless.length > 0 ? leaderless : [...failedShards]).sort((a, b) => a - b);
  const shard = shardName(reported[0]!);
  const names = reported.map(shardName).join(', ');
  return leaderless.length > 0
    ? { code: 'no_leader', detail: `no leader for ${names}`, shard, epoch }
    : { code: 'unavailable', detail: `${names} did not respond within ${timeoutMs} ms`, shard, epoch };
}

export const conflictError = (timeoutMs: number): ApiError => ({
  code: 'unavailable',
  detail: `the keys kept changing, and could not be read at one instant within ${timeoutMs} ms`,
});
