/** Runs paginated scans over fixed keys while transient keys between them are written and deleted. */

import { checkHistory } from '../../../src/kv/chaos/checker/check-history.js';
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { QuorateError } from '../../../src/kv/client/index.js';
import { checkScans, type Scan } from '../oracles/list-oracle.js';
import { checkScanFreshness } from '../oracles/scan-freshness-oracle.js';
import { Clients } from './clients.js';
import type { RecordingClient } from './recording-client.js';
import type { Workload, WorkloadContext, WorkloadRun } from './workload.js';

const FIXED = 80;
/** Transient keys per fixed key. Few, so that each changes often. */
const TRANSIENT_KEYS = 3;
const CLIENTS = 3;

class ListRun implements WorkloadRun {
  readonly #clients: Clients;
  readonly #context: WorkloadContext;
  readonly #prefix: string;
  readonly #fixed: readonly string[];
  readonly #scans: Scan[] = [];
  #sequence = 0;

  constructor(context: WorkloadContext) {
    this.#context = context;
    this.#clients = new Clients('list', CLIENTS, context);
    this.#prefix = `${context.prefix}list/`;
    this.#fixed = Array.from({ length: FIXED }, (_, i) => `${this.#prefix}${String(i).padStart(3, '0')}`);
  }

  get history() {
    return this.#clients.history;
  }

  async prepare(): Promise<void> {
    for (const key of this.#fixed) {
      const stored = await this.#clients.first.put(key, key);
      if (stored.kind !== 'answer') throw new Error(`${key} cannot be written: ${stored.reason}`);
    }
  }

  run(): Promise<void> {
    return this.#clients.loop(async (client, random) => {
      if (random.chance(0.3)) await this.#scan(client, random);
      else await this.#mutate(client, random);
    });
  }

  /** Writes or deletes a transient key. */
  async #mutate(client: RecordingClient, random: SimRandom): Promise<void> {
    const key = `${random.pick(this.#fixed)}-${random.int(0, TRANSIENT_KEYS - 1)}`;
    if (random.chance(0.5)) await client.put(key, `${client.name}:${this.#sequence++}`);
    else await client.delete(key);
  }

  async #scan(client: RecordingClient, random: SimRandom): Promise<void> {
    const { now } = this.#context;
    const call = now();
    const limit = random.int(5, 60);
    const items: { key: string; value: string }[] = [];
    let outcome: Scan['outcome'] = 'listed';
    try {
      for await (const { key, value } of client.plain.list({ prefix: this.#prefix, pageSize: limit })) {
        items.push({ key: String(key), value: String(value) });
      }
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      outcome = 'failed';
    }
    this.#scans.push({ client: client.name, prefix: this.#prefix, limit, items, call, return: now(), outcome });
  }

  async finish(): Promise<void> {
    await this.#scan(this.#clients.first, this.#context.random.fork('last'));
    if (this.#scans.at(-1)?.outcome !== 'listed') throw new Error('final scan failed');
  }

  check() {
    const keyed = checkHistory(this.history.operations());
    const listed = checkScans(this.#scans, new Map(this.#fixed.map((key) => [key, key])));
    const stale = checkScanFreshness(this.#scans, this.history.operations());
    const violations = [...listed, ...stale, ...(keyed === null ? [] : [keyed])];
    return [...this.#clients.violations(), ...violations.map((message) => this.#clients.finding(message))];
  }

  extraLines() {
    return this.#scans.map(({ client, prefix, limit, items, call, return: end, outcome }) => ({
      client,
      op: 'list',
      key: prefix,
      value: items.map(({ key }) => key.slice(prefix.length)),
      limit,
      call,
      return: end,
      outcome,
    }));
  }

  close(): void {
    this.#clients.close();
  }
}

export const LIST: Workload = {
  name: 'list',
  description: 'paginated scans during writes; each unchanged key must appear exactly once',
  start: (context) => new ListRun(context),
};
