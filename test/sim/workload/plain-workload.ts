/** The base of workloads that send plain requests to random nodes, in rounds. */
import type { OpResult } from '../../../src/kv/api/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimHttp } from '../../support/sim-http.ts';

export interface PlainOptions {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly endpoints: readonly string[];
  readonly random: SeededRandom;
  readonly failed: (what: string) => void;
}

export abstract class PlainWorkload {
  protected readonly options: PlainOptions;
  /** 1 while a round of requests is in flight. */
  open = 0;

  constructor(name: string, options: PlainOptions) {
    this.options = { ...options, random: options.random.fork(name) };
  }

  protected async batch(ops: readonly object[]): Promise<OpResult[]> {
    if (ops.length === 0) return [];
    const response = await this.send<{ results: OpResult[] }>('POST', '/v1/batch?timeout=1500ms', { body: { ops } });
    return response?.results ?? [];
  }

  /** Resolves to null unless the request succeeds. */
  protected async send<T>(
    method: 'GET' | 'POST' | 'DELETE',
    target: string,
    { body, idempotencyKey }: { body?: object; idempotencyKey?: string },
  ): Promise<T | null> {
    const { http, endpoints, random } = this.options;
    const response = await http
      .send({
        method,
        url: random.pick(endpoints) + target,
        headers: idempotencyKey === undefined ? {} : { 'Idempotency-Key': idempotencyKey },
        body: Buffer.from(JSON.stringify(body) ?? ''),
        timeoutMs: 2_000,
      })
      .catch(() => null);
    return response?.status === 200 ? JSON.parse(String(response.body)) : null;
  }

  protected sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.options.scheduler.after(delayMs, resolve));
  }
}
