/**
 * Keeps the shard map cache current. Follows the local controller replica if there is one, and fetches the map from the
 * controller when a peer reports a newer epoch.
 */

import { type Clock, every, type ReplicaHost, type Timer } from '../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  type ControllerStateMachine,
  fanOutIntervalMs,
  targetLevel,
} from '../../../shardctrl/index.ts';
import { delay } from '../rpc/waiting.ts';
import type { ControllerClient } from './controller-client.ts';
import { controllerMachineOf } from './controller-service.ts';
import type { NodeLevels } from './node-levels.ts';
import type { ShardMapCache } from './shard-map-cache.ts';

const POLL_MS = 1_000;

export interface MapWatcherOptions {
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly controller: ControllerClient;
  readonly levels: Pick<NodeLevels, 'supported'>;
  readonly failed: (error: unknown) => void;
}

export class MapWatcher {
  readonly #options: MapWatcherOptions;
  #machine: ControllerStateMachine | null = null;
  #unsubscribe: () => void = () => undefined;
  #publishScheduled = false;
  #observedEpoch = 0;
  #fetching = false;
  #lastFetchMs = Number.NEGATIVE_INFINITY;
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: MapWatcherOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer = every(this.#options.clock, POLL_MS, () => this.#poll());
  }

  /** Call when the local controller replica is created, removed, failed or restored from a snapshot. */
  controllerChanged(): void {
    const replica = this.#options.host.get(CONTROLLER_GROUP);
    const healthy = replica !== undefined && replica.failure === null;
    const machine = healthy ? controllerMachineOf(replica) : null;
    if (machine === this.#machine) return;
    this.#unsubscribe();
    this.#machine = machine;
    if (machine === null) return;
    this.#unsubscribe = machine.onChange(() => this.#schedulePublish(machine));
    this.#publish(machine);
  }

  /** Deferred out of the apply loop, where an exception from a map listener would mark the replica as failed. */
  #schedulePublish(machine: ControllerStateMachine): void {
    if (this.#publishScheduled) return;
    this.#publishScheduled = true;
    this.#options.clock.soon(() => {
      this.#publishScheduled = false;
      this.#publish(machine);
    });
  }

  #publish(machine: ControllerStateMachine): void {
    if (this.#closed || machine !== this.#machine) return;
    const map = machine.map();
    if (map !== null && map.epoch > this.#options.maps.epoch)
      this.#options.maps.offer(map, machine.retired(), machine.retiredHistories());
  }

  /** The highest epoch that a peer has reported, or 0. */
  get observedEpoch(): number {
    return this.#observedEpoch;
  }

  observeEpoch(epoch: number): void {
    this.#observedEpoch = Math.max(this.#observedEpoch, epoch);
    if (this.#machine === null && this.#observedEpoch > this.#options.maps.epoch) void this.#fetch();
  }

  #poll(): void {
    // Fetch even if there is a local controller replica: it may be lagging or partitioned.
    if (this.#observedEpoch > this.#options.maps.epoch || (this.#machine === null && this.#options.maps.map === null)) {
      void this.#fetch();
    }
  }

  async #fetch(): Promise<void> {
    if (this.#fetching || this.#closed) return;
    this.#fetching = true;
    const { clock, maps, controller, levels } = this.#options;
    try {
      for (let before = -1; before < maps.epoch;) {
        before = maps.epoch;
        // A plan can publish dozens of maps a second. Ownership hints cover the gap between fetches.
        const waitMs = this.#lastFetchMs + fanOutIntervalMs(maps.map) - clock.monotonicMs();
        if (waitMs > 0) await delay(clock, waitMs);
        if (this.#closed) return;
        this.#lastFetchMs = clock.monotonicMs();
        const response = await controller.map(null, POLL_MS);
        if (response === null || response === 'missing' || this.#closed) return;
        // This build is too old for the cluster. It waits to be upgraded, which the other nodes ask for in their logs.
        if (targetLevel(response.map) > levels.supported) return;
        maps.offer(response.map, response.retired, response.histories);
        if (this.#observedEpoch <= maps.epoch) return;
      }
    } catch (error) {
      this.#options.failed(error);
    } finally {
      this.#fetching = false;
    }
  }

  close(): void {
    this.#closed = true;
    this.#unsubscribe();
    this.#timer?.cancel();
  }
}
