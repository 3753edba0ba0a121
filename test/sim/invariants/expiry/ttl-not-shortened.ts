/**
 * Checks that no TTL is shortened, whatever the wall clocks do. Cluster time may fall behind true time, which lengthens
 * TTLs. Once a write with a TTL has been timestamped with some lag, however, no shard's clock may make up for it.
 */
import { decodeCommand, hasTtl, KvStateMachine } from '../../../../src/kv/storage/store/index.js';
import { Replica } from '../../../../src/raft/runtime/replica.js';
import { beforeCall, withSpies } from '../../common/spy.js';
import { type ClusterState, groupName, type Invariant } from '../invariant.js';

export interface TtlNotShortenedOptions {
  /** True Unix time. */
  readonly trueMs: () => number;
  /** How early a key may expire. */
  readonly earlyMs: () => number;
}

export class TtlNotShortened implements Invariant {
  readonly name = 'TTL not shortened';
  readonly #options: TtlNotShortenedOptions;
  #lagMs = 0;
  #highestMs = 0;

  constructor(options: TtlNotShortenedOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      beforeCall(Replica.prototype, 'propose', function (data) {
        const decoded = this.group !== 0 && this.isLeader && hasTtl(Buffer.from(data)) ? decodeCommand(data) : null;
        if (decoded !== null && 'timestampMs' in decoded) self.proposedTtl(decoded.timestampMs);
      }),
    ]);
  }

  proposedTtl(timestampMs: number): void {
    this.#lagMs = Math.max(this.#lagMs, this.#options.trueMs() - timestampMs);
  }

  check({ changed }: ClusterState): string | null {
    const { earlyMs, trueMs } = this.#options;
    for (const { node, group, replica } of changed) {
      const { machine } = replica;
      if (!(machine instanceof KvStateMachine) || machine.clockMs <= this.#highestMs) continue;
      this.#highestMs = machine.clockMs;
      const gainMs = machine.clockMs - (trueMs() - this.#lagMs);
      if (gainMs > earlyMs()) return `the clock of ${groupName(group)} on ${node} has gained ${gainMs.toFixed(0)} ms`;
    }
    return null;
  }
}
