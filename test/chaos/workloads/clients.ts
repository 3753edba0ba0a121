/** The clients of one workload and their shared history. */

import { HistoryRecorder } from '../../../src/kv/chaos/checker/history.js';
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { sleep } from '../../../src/kv/chaos/support/sleep.js';
import type { QuorateClient } from '../../../src/kv/client/index.js';
import { RecordingClient } from './recording-client.js';
import type { Finding, WorkloadContext } from './workload.js';

/** Think time limits machine load and the checker's search space. */
export const THINK_MS = { min: 20, max: 80 } as const;
const FINAL_ATTEMPTS = 3;

export class Clients {
  readonly history: HistoryRecorder;
  readonly #workload: string;
  readonly #context: WorkloadContext;
  readonly #clients: RecordingClient[];

  constructor(workload: string, count: number, context: WorkloadContext) {
    this.#workload = workload;
    this.#context = context;
    this.history = new HistoryRecorder(context.now);
    // Pin every second client to one node. The first stays unpinned because it does the final reads.
    this.#clients = Array.from({ length: count }, (_, i) => {
      const endpoints = context.random.fork(`endpoints-${i}`).shuffle(context.endpoints);
      return new RecordingClient(`${workload}${i + 1}`, endpoints, i % 2 === 1, this.history);
    });
  }

  get first(): RecordingClient {
    return this.#clients[0]!;
  }

  /** The clients that can fail over to another node. */
  get unpinned(): QuorateClient[] {
    return this.#clients.filter((_, i) => i % 2 === 0).map(({ plain }) => plain);
  }

  /** Runs `step` on every client until aborted, each with its own random stream. */
  async loop(step: (client: RecordingClient, random: SimRandom) => Promise<void>): Promise<void> {
    const { signal, random } = this.#context;
    await Promise.all(
      this.#clients.map(async (client) => {
        const own = random.fork(client.name);
        while (!signal.aborted) {
          await step(client, own);
          await sleep(own.between(THINK_MS.min, THINK_MS.max), signal);
        }
      }),
    );
  }

  /** Records a final read of each key. Throws if one keeps failing. */
  async readAll(keys: readonly string[]): Promise<void> {
    for (const key of keys) {
      for (let attempt = 1; ; attempt++) {
        const read = await this.first.get(key);
        if (read.kind === 'answer') break;
        if (attempt === FINAL_ATTEMPTS) throw new Error(`final read of ${key} failed: ${read.reason}`);
      }
    }
  }

  finding(message: string): Finding {
    return { workload: this.#workload, message };
  }

  /** Responses that violate the API contract. */
  violations(): Finding[] {
    return this.#clients.flatMap((client) => client.violations.map((message) => this.finding(message)));
  }

  close(): void {
    for (const client of this.#clients) client.close();
  }
}
