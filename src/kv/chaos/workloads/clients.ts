/** The clients of one workload. */
import type { QuorateClient } from '../../client/index.js';
import type { SimRandom } from '../support/random.js';
import { sleep } from '../support/sleep.js';
import { RecordingClient } from './recording-client.js';
import type { WorkloadContext } from './workload.js';

const FINAL_ATTEMPTS = 3;

/** Runs `step` for every client until the workload is stopped. Each client has its own random stream. */
export async function loopClients(
  { signal, random, pace }: Pick<WorkloadContext, 'signal' | 'random' | 'pace'>,
  names: readonly string[],
  step: (name: string, random: SimRandom) => Promise<void>,
): Promise<void> {
  await Promise.all(
    names.map(async (name) => {
      const own = random.fork(name);
      // Think time comes first, so that the clients do not all connect at once.
      do {
        await sleep(pace.thinkMs(own), signal);
        await step(name, own);
      } while (!signal.aborted);
    }),
  );
}

export class Clients {
  readonly #context: WorkloadContext;
  readonly #clients: RecordingClient[];

  constructor(count: number, context: WorkloadContext) {
    this.#context = context;
    // Pin every second client to one node. The first stays unpinned because it does the final reads.
    this.#clients = Array.from(
      { length: count },
      (_, i) =>
        new RecordingClient(`${context.name}${i + 1}`, context, { isPinned: i % 2 === 1, breaksStreams: i === 0 }),
    );
  }

  get first(): RecordingClient {
    return this.#clients[0]!;
  }

  /** The clients that can fail over to another node. */
  get unpinned(): QuorateClient[] {
    return this.#clients.filter((_, i) => i % 2 === 0).map(({ plain }) => plain);
  }

  /** Runs `step` on every client until the workload is stopped. */
  loop(step: (client: RecordingClient, random: SimRandom) => Promise<void>): Promise<void> {
    const names = this.#clients.map(({ name }) => name);
    return loopClients(this.#context, names, (name, random) => step(this.#clients[names.indexOf(name)]!, random));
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

  close(): void {
    for (const client of this.#clients) client.close();
  }
}
