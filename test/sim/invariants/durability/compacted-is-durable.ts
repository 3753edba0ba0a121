/**
 * What the log has let go of is in the state for good (F7, F31): a power cut takes back rows that no flush has covered, and only the log
 * could bring them again.
 */
import type { Replica } from '../../../../src/raft/index.js';
import { decodeMeta, META_KEY } from '../../../../src/raft/runtime/apply/applied-state.js';
import { isCorruption } from '../../../../src/raft/runtime/context/corruption.js';
import { type ClusterState, type Invariant, isWhole, nameOf } from '../invariant.js';

/** Of the replica's engine: what a power cut leaves of this row at least. */
export type Durable = (replica: Replica, key: Buffer) => Buffer | undefined;

export class ForgottenIsDurable implements Invariant {
  readonly name = 'what the log forgets is durable in the state';
  readonly #durable: Durable;
  readonly #checked = new WeakMap<Replica, number>();

  constructor(durable: Durable) {
    this.#durable = durable;
  }

  check({ replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      if (!isWhole(replica)) continue;
      const forgotten = replica.status().firstIndex - 1;
      if (forgotten <= (this.#checked.get(replica) ?? 0)) continue;
      this.#checked.set(replica, forgotten);
      const index = indexOf(this.#durable(replica, META_KEY));
      if (index !== null && index < forgotten)
        return `${node} has forgotten entries of ${nameOf(group)} up to ${forgotten}, and a power cut may leave it with the state of ${index}`;
    }
    return null;
  }
}

/** null: the row has rotted, which nobody has noticed yet. */
function indexOf(row: Buffer | undefined): number | null {
  try {
    return row === undefined ? 0 : decodeMeta(row).index;
  } catch (error) {
    if (isCorruption(error)) return null;
    throw error;
  }
}
