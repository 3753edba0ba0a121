/**
 * Limits slot migration to a share of the node's time, so that client latency stays bounded. It paces bulk work, pauses
 * that work during cutovers, and postpones cutovers during load spikes. There is one throttle per node.
 */
import type { Clock, GroupId, ReplicaHost } from '../../raft/index.js';
import { CONTROLLER_GROUP, SlotState } from '../../shardctrl/index.js';
import { kvMachineOf } from '../replica/state-access.js';
import { delay } from '../rpc/waiting.js';
import { type NodeActivity, Pacer } from './pacer.js';

/** Bounded, because slots whose driver is gone can stay frozen for a long time. */
const MAX_YIELD_MS = 100;
const FROZEN_POLL_MS = 5;
/** Above this event loop utilization, commits take several times as long as usual. */
const SATURATED_UTILIZATION = 0.85;
const LOAD_POLL_MS = 100;
/** Enough for LevelDB to compact half a million keys. Longer saturation is steady load, so waiting would not help. */
const MAX_SPIKE_MS = 4_000;
/** After this long without a load check, saturation counts as a new spike. */
const SPIKE_EXPIRY_MS = 15_000;
/** Reserved before a copy's deadline, because a late response makes the driver repeat the whole copy. */
const RESPONSE_MARGIN_MS = 2_000;

export class MigrationThrottle {
  readonly #clock: Clock;
  readonly #host: Pick<ReplicaHost, 'get' | 'groups'>;
  readonly #activity: NodeActivity;
  #saturatedSinceMs: number | null = null;
  #lastLoadCheckMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock, host: Pick<ReplicaHost, 'get' | 'groups'>, activity: NodeActivity) {
    this.#clock = clock;
    this.#host = host;
    this.#activity = activity;
  }

  /**
   * Starts pacing one copy or purge.
   * @param maxRate bytes per second, or null for no limit
   * @param deadlineMs monotonic time by which the work must finish
   */
  createPacer(maxRate: number | null = null, deadlineMs = Number.POSITIVE_INFINITY): Pacer {
    return new Pacer(this.#clock, this.#activity, maxRate, deadlineMs);
  }

  /** Waits briefly while any local replica has frozen slots, for which clients may be waiting. */
  async yieldToCutovers(): Promise<void> {
    const deadlineMs = this.#clock.monotonicMs() + MAX_YIELD_MS;
    while (this.#host.groups().some((group) => this.#hasFrozenSlots(group)) && this.#clock.monotonicMs() < deadlineMs) {
      await delay(this.#clock, FROZEN_POLL_MS);
    }
  }

  #hasFrozenSlots(group: GroupId): boolean {
    const replica = this.#host.get(group);
    if (group === CONTROLLER_GROUP || replica === undefined || replica.damage !== null) return false;
    return kvMachineOf(replica).countIn(SlotState.Frozen) > 0;
  }

  /**
   * Waits at the end of a bulk copy for a load spike, usually a LevelDB compaction, to pass. A cutover during the spike
   * would exceed its pause budget, whereas waiting delays no client.
   */
  async awaitLowLoad(pacer: Pacer, sleep: (delayMs: number) => Promise<unknown>): Promise<void> {
    for (let load = pacer.load(); load !== null; load = pacer.load()) {
      const nowMs = this.#clock.monotonicMs();
      if (nowMs - this.#lastLoadCheckMs > SPIKE_EXPIRY_MS) this.#saturatedSinceMs = null;
      this.#lastLoadCheckMs = nowMs;
      this.#saturatedSinceMs = load > SATURATED_UTILIZATION ? (this.#saturatedSinceMs ?? nowMs) : null;
      if (this.#saturatedSinceMs === null) return;
      if (nowMs >= Math.min(this.#saturatedSinceMs + MAX_SPIKE_MS, pacer.deadlineMs - RESPONSE_MARGIN_MS)) return;
      await sleep(LOAD_POLL_MS);
    }
  }
}
