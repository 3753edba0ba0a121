/** Plain HTTP clients that put and get without ever backing off. */
import { randomBytes, randomInt } from 'node:crypto';
import { Agent, request } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';

export interface FloodOptions {
  readonly endpoints: readonly string[];
  readonly clients: number;
  readonly valueBytes: number;
  readonly keys: number;
  readonly prefix: string;
  /** Limits the requests per second of all clients together. A client that is late does not catch up. */
  readonly rate?: number;
}

export class Flood {
  /** Counts the responses by method and status, as in `PUT 429`. The status 0 stands for a failed connection. */
  readonly counts = new Map<string, number>();
  /** `performance.now()` of each successful response. */
  readonly successesMs: number[] = [];
  readonly #agent = new Agent({ keepAlive: true, maxFreeSockets: Number.POSITIVE_INFINITY });
  readonly #clients: Promise<void>[];
  #isStopped = false;

  constructor({ endpoints, clients, valueBytes, keys, prefix, rate }: FloodOptions) {
    const value = randomBytes(valueBytes);
    this.#clients = Array.from({ length: clients }, async (_, i) => {
      while (!this.#isStopped) {
        const pace = rate === undefined ? null : sleep((1_000 * clients) / rate);
        const url = `${endpoints[i % endpoints.length]}/v1/kv/${prefix}${randomInt(keys)}`;
        const method = randomInt(2) === 0 ? 'GET' : 'PUT';
        const status = await this.#send(method, url, method === 'PUT' ? value : undefined);
        this.counts.set(`${method} ${status}`, (this.counts.get(`${method} ${status}`) ?? 0) + 1);
        if ((status >= 200 && status < 300) || status === 404) this.successesMs.push(performance.now());
        // A refused connection fails at once, and would keep this process busy.
        if (status === 0) await sleep(10);
        await pace;
      }
    });
  }

  #send(method: string, url: string, body: Buffer | undefined): Promise<number> {
    return new Promise((resolve) => {
      const sent = request(url, { method, agent: this.#agent }, (response) => {
        response.resume().on('close', () => resolve(response.complete ? response.statusCode! : 0));
      });
      sent.on('error', () => resolve(0)).end(body);
    });
  }

  /** Resolves once every client has its last response. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#clients);
    this.#agent.destroy();
  }
}
