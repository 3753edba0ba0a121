/**
 * Checks that the log is compacted only up to the engine's flushed index. A power cut loses unflushed rows, and only
 * the log can restore them.
 */

import type { Replica } from '../../../../src/raft/index.ts';
import { decodeMeta, META_KEY } from '../../../../src/raft/runtime/apply/applied-state.ts';
import { isCorruption } from '../../../../src/raft/runtime/context/corruption.ts';
import { holdsSourceState } from '../../../../src/raft/runtime/fork-state.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';

/** Returns a row's value as of the last flush of the replica's engine. */
export type Durable = (replica: Replica, key: Buffer) => Buffer | undefined;

export class CompactedIsDurable implements Invariant {
  readonly name = 'compacted is durable';
  readonly #durable: Durable;
  readonly #checked = new WeakMap<Replica, number>();

  constructor(durable: Durable) {
    this.#durable = durable;
  }

  check({ replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      if (!hasUsableState(replica)) continue;
      const compacted = replica.status().firstIndex - 1;
      if (compacted <= (this.#checked.get(replica) ?? 0)) continue;
      this.#checked.set(replica, compacted);
      if (holdsSourceState(group, replica.engineName, { get: (key) => this.#durable(replica, Buffer.from(key)) }))
        return `${node} started ${groupName(group)} from a fork that is not durable`;
      const index = indexOf(this.#durable(replica, META_KEY));
      if (index !== null && index < compacted)
        return `${node} compacted ${groupName(group)} up to ${compacted}, but flushed only up to ${index}`;
    }
    return null;
  }
}

/** Returns null if the row is corrupt. */
function indexOf(row: Buffer | undefined): number | null {
  try {
    return row === undefined ? 0 : decodeMeta(row).index;
  } catch (error) {
    if (isCorruption(error)) return null;
    throw error;
  }
}
