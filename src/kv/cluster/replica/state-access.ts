/** Access to a shard replica's state machine, which a snapshot, removal or corruption can invalidate at any time. */
import { isUnreadable, type ReadWaiter, type Replica, type ReplicaHost } from '../../../raft/index.ts';
import { CONTROLLER_GROUP } from '../../../shardctrl/index.ts';
import type { KvStateMachine } from '../../storage/store/index.ts';

/** Returns the state machine of a shard replica. Installing a snapshot replaces it; see `readState`. */
export const kvMachineOf = (replica: Replica): KvStateMachine => replica.machine as KvStateMachine;

/** Returns the local replicas of shards, including retired shards, but no failed replicas. */
export function shardReplicas(host: ReplicaHost): Replica[] {
  const replicas = host.groups().flatMap((group) => host.get(group) ?? []);
  return replicas.filter(({ group, failure }) => group !== CONTROLLER_GROUP && failure === null);
}

/** Returns the memory of the idempotency filters of all local replicas. */
export const filterBytesOf = (host: ReplicaHost): number =>
  shardReplicas(host).reduce((sum, replica) => sum + kvMachineOf(replica).filterBytes, 0);

/**
 * Runs asynchronous work on the replica's state. Resolves to null if the work failed because the state was replaced or
 * closed meanwhile, or because it is unreadable, which also stops the replica. Other errors propagate.
 */
export async function readState<T>(
  host: ReplicaHost,
  replica: Replica,
  work: (machine: KvStateMachine) => Promise<T>,
): Promise<T | null> {
  const machine = kvMachineOf(replica);
  try {
    return await work(machine);
  } catch (error) {
    if (replica.stopped || host.get(replica.group) !== replica || replica.machine !== machine) return null;
    if (!isUnreadable(error)) throw error;
    replica.reportReadError(error);
    return null;
  }
}

/** Calls `waiter.ready` now. If the state is unreadable, stops the replica and returns false. */
export function readStateSync(replica: Replica, waiter: Pick<ReadWaiter, 'ready'>): boolean {
  try {
    waiter.ready();
    return true;
  } catch (error) {
    if (!isUnreadable(error)) throw error;
    replica.reportReadError(error);
    return false;
  }
}
