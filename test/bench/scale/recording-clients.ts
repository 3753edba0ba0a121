/**
 * Plain HTTP clients that never retry. At a fixed rate, they read loaded keys and write new ones. Each write has its
 * own key, so that a later write cannot hide its loss.
 */
import { codeOf, type NoResponseError, type RawRequest, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { Latencies, type LoadResult } from '../support/http-load.ts';
import { stopwatch } from '../support/output.ts';
import { CLIENTS, randomKey, randomValue } from '../support/workload.ts';

export interface Workload {
  /** The number of loaded keys. */
  readonly keys: number;
  readonly valueBytes: number;
  /** Requests per second. */
  readonly rate: number;
}

interface Write {
  readonly path: string;
  /** A slice of a shared string, so it takes little memory. */
  readonly value: string;
  readonly isAcknowledged: boolean;
}

export class RecordingClients {
  /** The nodes that get requests, as a load balancer would choose them. */
  endpoints: readonly string[];
  /** The paths of acknowledged keys that were missing or had a wrong value. */
  readonly lost = new Set<string>();
  readonly #workload: Workload;
  readonly #writes: Write[] = [];
  #sent = 0;

  constructor(endpoints: readonly string[], workload: Workload) {
    this.endpoints = endpoints;
    this.#workload = workload;
  }

  /** The number of acknowledged writes so far. */
  get acknowledged(): number {
    return this.#writes.filter(({ isAcknowledged }) => isAcknowledged).length;
  }

  /** Sends requests until `work` ends. Latency counts from the time a request was due. Failures are counted by code. */
  async during(work: () => Promise<unknown>): Promise<LoadResult & { failures: ReadonlyMap<string, number> }> {
    const [latencies, failures, elapsedMs] = [new Latencies(), new Map<string, number>(), stopwatch()];
    const inflight = new Set<Promise<void>>();
    const send = (dueMs: number): void => {
      const request = (this.#sent++ % 2 === 0 ? this.#write() : this.#read()).then((failure) => {
        if (failure === null) latencies.recordSince(dueMs);
        else failures.set(failure, (failures.get(failure) ?? 0) + 1);
        inflight.delete(request);
      });
      inflight.add(request);
    };
    let nextMs = performance.now();
    const timer = setInterval(() => {
      for (; nextMs <= performance.now(); nextMs += 1000 / this.#workload.rate) send(nextMs);
    }, 2);
    await work().finally(() => clearInterval(timer));
    const durationMs = elapsedMs();
    await Promise.all(inflight);
    const errors = [...failures.values()].reduce((sum, count) => sum + count, 0);
    return { ...latencies.summary(durationMs, errors), failures };
  }

  /** Reads every write back and adds to `lost`. `stored` includes writes that took effect without an acknowledgement. */
  async readBack(): Promise<{ acknowledged: number; stored: number }> {
    const remaining = this.#writes.values();
    let stored = 0;
    const reader = async (): Promise<void> => {
      for (const { path, value, isAcknowledged } of remaining) {
        const { failure, body } = await this.#request(`${path}?timeout=60s`, { timeoutMs: 70_000 });
        if (failure === null) stored++;
        else if (failure !== 'key_not_found') throw new Error(`failed to read ${path}: ${failure}`);
        if (isAcknowledged && body !== value) this.lost.add(path);
      }
    };
    await Promise.all(Array.from({ length: CLIENTS }, reader));
    return { acknowledged: this.acknowledged, stored };
  }

  async #write(): Promise<string | null> {
    const { keys, valueBytes } = this.#workload;
    // New keys lie among the loaded ones, so that compaction has to merge them into existing tables.
    const [path, value] = [`/v1/kv/${randomKey(keys)}-${this.#sent}`, randomValue(valueBytes)];
    const { failure } = await this.#request(path, { method: 'PUT', body: value });
    this.#writes.push({ path, value, isAcknowledged: failure === null });
    return failure;
  }

  async #read(): Promise<string | null> {
    const { keys, valueBytes } = this.#workload;
    const path = `/v1/kv/${randomKey(keys)}`;
    const { failure, body } = await this.#request(path);
    if (failure === null ? body.length !== valueBytes : failure === 'key_not_found') this.lost.add(path);
    return failure;
  }

  async #request(path: string, options?: RawRequest): Promise<{ failure: string | null; body: string }> {
    const endpoint = this.endpoints[Math.floor(Math.random() * this.endpoints.length)]!;
    try {
      const response = await rawRequest(endpoint, path, options);
      const failure = response.status < 300 ? null : (codeOf(response) ?? String(response.status));
      return { failure, body: response.body.toString() };
    } catch (error) {
      return { failure: (error as NoResponseError).code, body: '' };
    }
  }
}
