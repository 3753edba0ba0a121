/**
 * A simulated node always starts with a correct wall clock, so a restart sets a clock that was behind ahead. After an
 * outage of all nodes, only the wall clocks tell how long it took, and keys expire early if most were set ahead meanwhile
 * (docs/operators/failures.md). This measures by how much, so that the checks of expiry allow for that and no more.
 */
import type { NodeId } from '../../../../src/raft/index.ts';

interface Host {
  readonly id: NodeId;
  /** Null while the node is down. */
  readonly clock: { wallMs(): number } | null;
}

export class MiscountedDowntime {
  /** Each node's wall clock minus true time, when the node was last seen running. */
  readonly #errorsMs = new Map<NodeId, number>();
  /** The nodes that have not started since all were down. */
  readonly #awaited = new Set<NodeId>();
  readonly #setAheadMs = new Map<NodeId, number>();

  /** Call after every event. */
  observe(hosts: readonly Host[], trueMs: number): void {
    if (hosts.every(({ clock }) => clock === null)) for (const { id } of hosts) this.#awaited.add(id);
    for (const { id, clock } of hosts) {
      if (clock === null) continue;
      const errorMs = clock.wallMs() - trueMs;
      if (this.#awaited.delete(id)) {
        const stepMs = Math.max(0, errorMs - (this.#errorsMs.get(id) ?? 0));
        this.#setAheadMs.set(id, (this.#setAheadMs.get(id) ?? 0) + stepMs);
      }
      this.#errorsMs.set(id, errorMs);
    }
  }

  /** The nodes take the lower median of their estimates, so the clock that was set furthest ahead never counts. */
  get ms(): number {
    return [...this.#setAheadMs.values()].sort((a, b) => b - a)[1] ?? 0;
  }
}
