/** Reading a replica's applied state over several turns, while that state may be replaced or removed, or prove damaged. */
import { isUnreadable, type Replica, type ReplicaHost } from '../../raft/index.js';
import type { KvStateMachine } from '../store/index.js';

/** Returns the state machine of a shard replica. Installing a snapshot replaces it; see `readState`. */
export const kvMachineOf = (replica: Replica): KvStateMachine => replica.machine as KvStateMachine;

/**
 * What the work comes to. null: meanwhile the state was replaced by a snapshot, or the replica removed, or its node stops, so that the
 * engine beneath was closed; or its rows are not what was written, or can't be looked up, and the replica has stopped because of it: whoever
 * asks finds another. Rejects as the work does otherwise.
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

/** Reads at once, outside of the replica's own turns. null: its rows are not what was written, or can't be looked up, as above. */
export function readStateSync<T>(replica: Replica, read: () => T): T | null {
  try {
    return read();
  } catch (error) {
    if (!isUnreadable(error)) throw error;
    replica.reportReadError(error);
    return null;
  }
}
