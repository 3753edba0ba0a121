/**
 * Checks that no TTL is shortened, whatever the wall clocks do. Cluster time may fall behind true time, which lengthens
 * TTLs. Once a write with a TTL has been timestamped with some lag, however, its shard's clock must not make up for it.
 */
import { ProposalClock } from '../../../../src/kv/cluster/time/proposal-clock.ts';
import { decodeCommand, encodeCommand, hasTtl, KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { Replica } from '../../../../src/raft/runtime/replica.ts';
import { beforeCall, withSpies } from '../../common/spy.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

export interface TtlNotShortenedOptions {
  /** True Unix time. */
  readonly trueMs: () => number;
  /** How early a key may expire. */
  readonly earlyMs: () => number;
}

export class TtlNotShortened implements Invariant {
  readonly name = 'TTL not shortened';
  readonly #options: TtlNotShortenedOptions;
  readonly #shards = new Map<number, { lagMs: number; proposedMs: number; appliedMs: number }>();

  constructor(options: TtlNotShortenedOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    let marginMs = 0;
    return withSpies(run, [
      // An entry gets its timestamp just before it is proposed.
      beforeCall(ProposalClock.prototype, 'next', function () {
        marginMs = this.ttlMarginMs;
      }),
      beforeCall(Replica.prototype, 'propose', function (data) {
        const decoded = this.group !== 0 && this.isLeader ? decodeCommand(data) : null;
        if (decoded === null || !('timestampMs' in decoded)) return;
        const { command, timestampMs } = decoded;
        const parts =
          command.kind === 'batch' ? command.writes.map((write) => encodeCommand(write, 0)) : [Buffer.from(data)];
        self.proposed(this.group, timestampMs, parts.some(hasTtl), marginMs);
      }),
    ]);
  }

  #shard(group: number) {
    if (!this.#shards.has(group)) this.#shards.set(group, { lagMs: 0, proposedMs: 0, appliedMs: 0 });
    return this.#shards.get(group)!;
  }

  /** @param marginMs what the leader has added to the TTL, which the shard's clock may therefore make up for */
  proposed(group: number, timestampMs: number, withTtl: boolean, marginMs = 0): void {
    const shard = this.#shard(group);
    // A TTL counts from the shard's clock, which an earlier entry may have put ahead of this timestamp.
    shard.proposedMs = Math.max(shard.proposedMs, timestampMs);
    if (withTtl) shard.lagMs = Math.max(shard.lagMs, this.#options.trueMs() - shard.proposedMs - marginMs);
  }

  check({ changed }: ClusterState): string | null {
    const { earlyMs, trueMs } = this.#options;
    for (const { node, group, replica } of changed) {
      const { machine } = replica;
      const shard = this.#shard(group);
      if (!(machine instanceof KvStateMachine) || machine.clockMs <= shard.appliedMs) continue;
      shard.appliedMs = machine.clockMs;
      const gainMs = machine.clockMs - (trueMs() - shard.lagMs);
      if (gainMs > earlyMs()) return `the clock of ${groupName(group)} on ${node} has gained ${gainMs.toFixed(0)} ms`;
    }
    return null;
  }
}
