/**
 * Fetches the balance status from the controller leader, the only node that tracks how long an overload has lasted.
 * Each request triggers a fresh measurement.
 */

import * as z from 'zod';
import { type Clock, type ReplicaHost, readBarrier } from '../../../raft/index.ts';
import {
  type BalanceDriver,
  type BalanceStatus,
  CONTROLLER_GROUP,
  ShardUnavailable,
  SLOT_COUNT,
} from '../../../shardctrl/index.ts';
import { defineLeaderMethod, type LeaderResponse } from '../../cluster/map/leader-call.ts';
import type { ShardClient } from '../../cluster/replica/shard-client.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import { Method } from '../../cluster/rpc/typed-rpc.ts';

const BARRIER_MS = 1_000;
/** How long nodes have to report their load. */
const MEASURE_MS = 1_000;
/** Timeout of one attempt, after which the leader is looked up again. */
const ATTEMPT_MS = 2_500;

interface BalanceServiceOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get'>;
  readonly rpc: Rpc;
  readonly caller: ShardClient;
  /** The local driver, or null if this node is not the controller leader. */
  readonly driver: () => BalanceDriver | null;
}

const count = z.int().min(0);
const slot = count.max(SLOT_COUNT - 1);
const slots = z.array(z.tuple([slot, slot]));
const fraction = z.number().min(0);
const resource = z.enum(['load', 'bytes']);
const overload = z.object({ shard: count, resource, share: fraction, fairShare: fraction });
const shardUsage = z.object({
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
      shards: z.array(shardUsage),
      worst: overload.nullable(),
      rest: overload.nullable(),
      moves: z.array(z.object({ from: count, to: count, slots })),
      hot: z.array(z.object({ slot: count, shard: count, resource, share: fraction })),
    })
    .nullable(),
  silent: z.array(count),
  overloadedMs: z.number().nullable(),
});

const balanceMethod = defineLeaderMethod(Method.Balance, z.object({ measureMs: z.number() }), statusSchema);

export class BalanceService {
  readonly #options: BalanceServiceOptions;

  constructor(options: BalanceServiceOptions) {
    this.#options = options;
    options.rpc.serve(balanceMethod, ({ measureMs }) => this.#checkLocally(measureMs));
  }

  /** The most recent local result, or null if this node is not the controller leader. */
  get lastStatus(): BalanceStatus | null {
    return this.#options.driver()?.lastStatus ?? null;
  }

  /** Returns null on timeout. */
  async fetchStatus(timeoutMs: number): Promise<BalanceStatus | null> {
    const request = { measureMs: Math.max(1, Math.min(MEASURE_MS, timeoutMs / 2)) };
    const { caller } = this.#options;
    try {
      return await caller.call(CONTROLLER_GROUP, balanceMethod, request, timeoutMs, ATTEMPT_MS);
    } catch (error) {
      if (error instanceof ShardUnavailable) return null;
      throw error;
    }
  }

  /** The read barrier makes recent settings visible and keeps a deposed leader from responding. */
  async #checkLocally(measureMs: number): Promise<LeaderResponse<BalanceStatus>> {
    const { clock, host, driver } = this.#options;
    const replica = host.get(CONTROLLER_GROUP);
    const localDriver = driver();
    if (localDriver !== null && replica?.isReadyLeader === true && (await readBarrier(replica, clock, BARRIER_MS))) {
      const status = await localDriver.check(measureMs);
      if (status !== null) return { ok: true, value: status };
    }
    return { ok: false, leader: replica?.leaderNode ?? null };
  }
}
