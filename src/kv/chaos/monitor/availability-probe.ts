/**
 * Measures availability by writing to each shard five times a second. A write that is not answered at once is also sent
 * through all other nodes, and any success counts, so the result does not depend on the choice of node.
 */

import type { SeededRandom } from '../../../seeded-random.ts';
import { codeOf, keyPath, rawRequest } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { type ClusterMonitor, type MonitoredShard, slotsOfShard } from './cluster-monitor.ts';
import { keysOfSlots } from './slot-keys.ts';

const INTERVAL_MS = 200;
const SERVER_TIMEOUT_MS = 1_500;
/** A paused node keeps connections open without responding. */
const REQUEST_TIMEOUT_MS = 2_000;
const MAX_OPEN_PER_SHARD = 4;
const HEDGE_MS = 100;
const LATENCY_SAMPLES = 15;

export interface Sample {
  readonly shard: string;
  readonly sentMs: number;
  readonly doneMs: number;
  readonly ok: boolean;
}

export interface ProbePorts {
  readonly endpoints: readonly string[];
  /** Key prefix of this run. */
  readonly prefix: string;
  readonly monitor: ClusterMonitor;
  readonly random: SeededRandom;
  readonly now: () => number;
}

export class AvailabilityProbe {
  readonly samples: Sample[] = [];
  readonly #ports: ProbePorts;
  readonly #keys: readonly string[];
  readonly #stop = new AbortController();
  readonly #open = new Map<string, number>();
  readonly #lastServed = new Map<string, number>();
  /** The endpoint through which a write has last succeeded. */
  #preferred: string;
  #running: Promise<void> = Promise.resolve();

  constructor(ports: ProbePorts) {
    this.#ports = ports;
    this.#preferred = ports.endpoints[0]!;
    this.#keys = keysOfSlots(`${ports.prefix}probe/`);
  }

  start(): void {
    this.#running = this.#loop();
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  /** The median duration of the latest probes, or 0 before the first. */
  get latencyMs(): number {
    const durations = this.samples.slice(-LATENCY_SAMPLES).map(({ sentMs, doneMs }) => doneMs - sentMs);
    return durations.sort((a, b) => a - b)[durations.length >> 1] ?? 0;
  }

  /** Shards with no successful probe sent at or after `sinceMs`. */
  unservedSince(sinceMs: number): string[] {
    return this.#ports.monitor.shards.map(({ id }) => id).filter((id) => (this.#lastServed.get(id) ?? -1) < sinceMs);
  }

  /** Says which shards have not served since `sinceMs`, and how the cluster describes itself. */
  describeOutage(sinceMs: number, limitMs: number): string {
    const { health } = this.#ports.monitor;
    return `${this.unservedSince(sinceMs).join(', ')} not served within ${limitMs / 1000} s (${health})`;
  }

  /** Waits until every shard has served a probe sent at or after `sinceMs`. Returns false after `limitMs` or the signal. */
  async whenServed(sinceMs: number, limitMs: number, signal?: AbortSignal): Promise<boolean> {
    while (this.#ports.now() < sinceMs + limitMs && !signal?.aborted) {
      if (this.unservedSince(sinceMs).length === 0) return true;
      await sleep(50);
    }
    return false;
  }

  async #loop(): Promise<void> {
    const open = new Set<Promise<void>>();
    while (!this.#stop.signal.aborted) {
      for (const shard of this.#ports.monitor.shards) {
        if ((this.#open.get(shard.id) ?? 0) >= MAX_OPEN_PER_SHARD) continue;
        const probe = this.#probe(shard);
        open.add(probe);
        void probe.finally(() => open.delete(probe));
      }
      await sleep(INTERVAL_MS, this.#stop.signal);
    }
    await Promise.all(open);
  }

  async #probe(shard: MonitoredShard): Promise<void> {
    const { now } = this.#ports;
    const key = this.#keyIn(shard);
    const sentMs = now();
    this.#open.set(shard.id, (this.#open.get(shard.id) ?? 0) + 1);
    const ok = await this.#write(key);
    this.#open.set(shard.id, (this.#open.get(shard.id) ?? 1) - 1);
    const { id } = shard;
    // A success counts even if the slot has since moved to another shard.
    if (ok) this.#lastServed.set(id, Math.max(sentMs, this.#lastServed.get(id) ?? 0));
    this.samples.push({ shard: id, sentMs, doneMs: now(), ok });
  }

  async #write(key: string): Promise<boolean> {
    const preferred = this.#preferred;
    const first = sendProbe(preferred, key);
    if (await Promise.race([first.catch(() => null), sleep(HEDGE_MS)])) return true;
    const others = this.#ports.endpoints.filter((each) => each !== preferred).map((each) => sendProbe(each, key));
    const served = await Promise.any([first, ...others]).catch(() => null);
    this.#preferred = served ?? preferred;
    return served !== null;
  }

  #keyIn(shard: MonitoredShard): string {
    const { random } = this.#ports;
    const [first, last] = random.pick(slotsOfShard(shard));
    return this.#keys[random.int(first, last)]!;
  }
}

/** Resolves to the endpoint. Rejects unless the write succeeds. */
async function sendProbe(endpoint: string, key: string): Promise<string> {
  const path = `${keyPath(key)}&timeout=${SERVER_TIMEOUT_MS}ms`;
  const response = await rawRequest(endpoint, path, { method: 'PUT', body: 'probe', timeoutMs: REQUEST_TIMEOUT_MS });
  if (response.status >= 300) throw new Error(codeOf(response) ?? `status ${response.status}`);
  return endpoint;
}
