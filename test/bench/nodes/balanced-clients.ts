/**
 * Plain HTTP clients that never retry, behind a load balancer that follows `/readyz?serving`. They alternate between
 * writing a new key and reading an acknowledged one. No key is written twice, so a later write cannot hide a loss.
 */
import type { Testbed } from './testbed.ts';

const HEALTH_CHECK_MS = 2_000;
const READERS = 16;

export interface ClientResult {
  /** Of the successful requests, in ascending order. */
  readonly latenciesMs: number[];
  readonly failures: string[];
}

export class BalancedClients {
  /** The paths of the acknowledged writes. A key's value is its path. */
  readonly acknowledged: string[] = [];
  /** The acknowledged writes that a read did not return. */
  readonly lost = new Set<string>();
  readonly #bed: Testbed;
  readonly #nodes: readonly string[];
  readonly #ready = new Set<string>();
  readonly #rate: number;
  #sent = 0;

  /** @param rate requests per second */
  constructor(bed: Testbed, nodes: readonly string[], rate: number) {
    this.#bed = bed;
    this.#nodes = nodes;
    this.#rate = rate;
  }

  /** Sends requests until `work` ends. Latency counts from the time at which a request was due. */
  async during(work: () => Promise<unknown>): Promise<ClientResult> {
    const bed = this.#bed;
    const result: ClientResult = { latenciesMs: [], failures: [] };
    await this.#checkHealth();
    let isDone = false;
    const done = work().finally(() => {
      isDone = true;
    });
    const repeat = async (intervalMs: number, send: (dueMs: number) => Promise<unknown>): Promise<void> => {
      const requests: Promise<unknown>[] = [];
      for (let dueMs = bed.nowMs(); !isDone; dueMs += intervalMs) {
        requests.push(send(dueMs));
        await Promise.race([done, bed.sleep(Math.max(0, dueMs + intervalMs - bed.nowMs()))]);
      }
      await Promise.all(requests);
    };
    await Promise.all([
      repeat(HEALTH_CHECK_MS, () => this.#checkHealth()),
      repeat(1000 / this.#rate, (dueMs) =>
        this.#sendNext().then(
          () => result.latenciesMs.push(bed.nowMs() - dueMs),
          (error: Error) => result.failures.push(error.message),
        ),
      ),
      done,
    ]);
    result.latenciesMs.sort((a, b) => a - b);
    return result;
  }

  /** Reads every acknowledged write, and adds the missing ones to `lost`. */
  async readBack(): Promise<void> {
    const remaining = this.acknowledged.values();
    const reader = async (): Promise<void> => {
      for (const path of remaining) await this.#read(path);
    };
    await Promise.all(Array.from({ length: READERS }, reader));
  }

  async #checkHealth(): Promise<void> {
    const check = async (id: string): Promise<void> => {
      const response = await this.#bed.request(id, '/readyz?serving').catch(() => null);
      this.#ready[response?.status === 200 ? 'add' : 'delete'](id);
    };
    await Promise.all(this.#nodes.map(check));
  }

  async #sendNext(): Promise<void> {
    const path = `/v1/kv/key-${this.#sent++}`;
    if (this.#sent % 2 === 0 && this.acknowledged.length > 0) return this.#read(this.#pick(this.acknowledged));
    const { status, body } = await this.#request(path, path);
    if (status >= 300) throw new Error(`PUT: ${body}`);
    this.acknowledged.push(path);
  }

  async #read(path: string): Promise<void> {
    const { status, body } = await this.#request(path);
    if (status !== 200 && status !== 404) throw new Error(`GET: ${body}`);
    if (String(body) !== path) this.lost.add(path);
  }

  #request(path: string, body?: string) {
    const id = this.#pick([...this.#ready]);
    return this.#bed
      .request(id, path, body)
      .catch((error: Error) => Promise.reject(new Error(`${id}: ${error.message}`)));
  }

  #pick(items: readonly string[]): string {
    return items[Math.floor(this.#bed.random() * items.length)]!;
  }
}
