/**
 * Asks the controller's leader, wherever it is, how the balance of shards stands: only it has been watching. It looks once more
 * when it is asked.
 */

import * as z from 'zod';
import type { Clock, ReplicaHost } from '../../raft/index.js';
import {
  type BalanceDriver,
  type BalanceStatus,
  CONTROLLER_GROUP,
  ShardUnavailable,
  SLOT_COUNT,
} from '../../shardctrl/index.js';
import type { LeaderResponse } from '../cluster/leader-call.js';
import { defineLeaderMethod } from '../cluster/leader-call.js';
import type { ShardClient } from '../replica/shard-client.js';
import type { Rpc } from '../rpc/rpc.js';
import { Method } from '../rpc/typed-rpc.js';
import { readBarrier } from '../rpc/waiting.js';

const BARRIER_MS = 1_000;
/** How long nodes have to say what they carry. */
const MEASURE_MS = 1_000;
/** One try; the leader may be another one by then. */
const ATTEMPT_MS = 2_500;

export interface BalanceServiceOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get'>;
  readonly rpc: Rpc;
  readonly caller: ShardClient;
  /** This node's own; null: it does not lead the controller. */
  readonly driver: () => BalanceDriver | null;
}

const count = z.int().min(0);
const slot = count.max(SLOT_COUNT - 1);
const slots = z.array(z.tuple([slot, slot]));
const fraction = z.number().min(0);
const resource = z.enum(['load', 'bytes']);
const overload = z.object({ shard: count, resource, share: fraction, fairShare: fraction });
const burden = z.object({
  id: count,
  load: fraction,
  bytes: fraction,
  loadShare: fraction,
  bytesShare: fraction,
  fairShare: fraction,
});

const statusSchema: z.ZodType<BalanceStatus> = z.object({
  settings: z.object({ auto: z.boolean(), limit_percent: z.number(), hold_s: z.number() }),
  assessment: z
    .object({
      shards: z.array(burden),
      worst: overload.nullable(),
      rest: overload.nullable(),
      moves: z.array(z.object({ from: count, to: count, slots })),
      hot: z.array(z.object({ slot: count, shard: count, resource, share: fraction })),
    })
    .nullable(),
  silent: z.array(count),
  overloaded_ms: z.number().nullable(),
});

const balanceMethod = defineLeaderMethod(Method.Balance, z.object({ measure_ms: z.number() }), statusSchema);

export class BalanceService {
  readonly #options: BalanceServiceOptions;

  constructor(options: BalanceServiceOptions) {
    this.#options = options;
    options.rpc.serve(balanceMethod, ({ measure_ms: measureMs }) => this.#here(measureMs));
  }

  /** As this node saw it last, if it leads the controller. */
  get lastStatus(): BalanceStatus | null {
    return this.#options.driver()?.lastStatus ?? null;
  }

  /** null: no answer in time. */
  async fetchStatus(timeoutMs: number): Promise<BalanceStatus | null> {
    const request = { measure_ms: Math.max(1, Math.min(MEASURE_MS, timeoutMs / 2)) };
    const { caller } = this.#options;
    try {
      return await caller.call(CONTROLLER_GROUP, balanceMethod, request, timeoutMs, ATTEMPT_MS);
    } catch (error) {
      if (error instanceof ShardUnavailable) return null;
      throw error;
    }
  }

  /** After a barrier: what has just been set must be seen, and a leader that has been deposed must not speak. */
  async #here(measureMs: number): Promise<LeaderResponse<BalanceStatus>> {
    const { clock, host, driver } = this.#options;
    const replica = host.get(CONTROLLER_GROUP);
    const own = driver();
    if (own !== null && replica?.isReadyLeader === true && (await readBarrier(replica, clock, BARRIER_MS))) {
      const standing = await own.check(measureMs);
      if (standing !== null) return { ok: true, value: standing };
    }
    return { ok: false, leader: replica?.leaderNode ?? null };
  }
}
