/**
 * Asks a shard's leader, wherever it is, again and again until it answers or the time is over. Only for commands that may
 * be repeated: all of the controller's driver are.
 */
import type { z } from 'zod';
import type { Clock, GroupId, NodeId } from '../../raft/index.js';
import { ShardUnavailable, type SlotResponse } from '../../shardctrl/index.js';
import type { LeaderCache } from '../cluster/leader-cache.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import type { ShardService } from '../migration/shard-service.js';
import { Method, type Rpc } from '../rpc/rpc.js';
import { callJson } from '../rpc/typed-rpc.js';
import { delay, timedOut, withTimeout } from '../rpc/waiting.js';
import { type LeaderResponse, leaderAnswers } from './shard-methods.js';

const PAUSE_MS = 25;

export interface ShardClientOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
  /** This node's own service, for shards that it leads itself. */
  readonly local: () => ShardService;
}

export class ShardClient {
  readonly #options: ShardClientOptions;

  constructor(options: ShardClientOptions) {
    this.#options = options;
  }

  /** What this node says for the shards that it hosts. */
  get local(): ShardService {
    return this.#options.local();
  }

  /** All shards of this node's map but this one. */
  othersThan(shard: GroupId): readonly GroupId[] {
    return (this.#options.maps.map?.shards ?? []).map(({ id }) => id).filter((id) => id !== shard);
  }

  /**
   * Rejects with `ShardUnavailable`. `attemptMs` bounds the first try, `timeout_ms` all of them. After a try that nobody answered in its
   * time the next has twice as much: where a commit takes longer than one try, no answer would ever be heard. `request` and `here` are
   * told how much time their try has.
   */
  async ask<T>(
    shard: GroupId,
    method: Method,
    request: (leftMs: number) => unknown,
    answer: z.ZodType<LeaderResponse<T>>,
    here: (service: ShardService, leftMs: number) => Promise<LeaderResponse<T>>,
    timeoutMs: number,
    attemptMs = timeoutMs,
  ): Promise<T> {
    const { clock, leaders, maps, self, rpc } = this.#options;
    const deadline = clock.monotonicMs() + timeoutMs;
    let patienceMs = attemptMs;
    for (let attempt = 1; ; attempt++) {
      const askedMs = clock.monotonicMs();
      const leftMs = Math.max(1, Math.min(patienceMs, deadline - askedMs));
      const to = leaders.candidate(shard, maps.replicasOf(shard), attempt);
      let answered: LeaderResponse<T> | null = null;
      if (to === self) {
        answered = await withTimeout(clock, here(this.local, leftMs), leftMs, null);
      } else if (to !== null) {
        const called = await callJson(rpc, to, method, request(leftMs), answer, leftMs);
        answered = called.kind === 'answer' ? called.value : null;
        if (answered === null || !answered.ok) leaders.invalidate(shard, to);
      }
      if (answered?.ok === true) return answered.value;
      if (timedOut(clock.monotonicMs() - askedMs, patienceMs)) patienceMs *= 2;
      const hint = answered?.leader ?? null;
      const hinted = hint !== null && hint !== to;
      if (hinted) leaders.hint(shard, hint);
      if (clock.monotonicMs() + PAUSE_MS >= deadline) {
        throw new ShardUnavailable(`shard s${shard} did not answer within ${timeoutMs} ms`);
      }
      // Once: two that name each other must not be asked without end. Slots may be frozen meanwhile.
      if (!hinted || attempt > 1) await delay(clock, PAUSE_MS);
    }
  }

  /** Puts commands into the shard's log one behind the other: a page, Install, or both. */
  page(shard: GroupId, commands: readonly Buffer[], timeoutMs: number): Promise<SlotResponse> {
    const request = { shard, commands: commands.map((command) => new Uint8Array(command)) };
    return this.ask(
      shard,
      Method.Page,
      () => request,
      leaderAnswers.slotCommand,
      (service) => service.page(request),
      timeoutMs,
      1_000,
    );
  }
}
