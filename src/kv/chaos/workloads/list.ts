/** Runs paginated scans over fixed keys while transient keys between them are written and deleted. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { checkScan, type Scan } from '../checker/list-oracle.ts';
import { checkScanFreshness } from '../checker/scan-freshness-oracle.ts';
import { type Call, call } from './calls.ts';
import { registerAnomalies } from './check.ts';
import { RecordingClient } from './recording-client.ts';
import type { Anomaly, History, NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.ts';

const FIXED = 80;
/** Transient keys per fixed key. Few, so that each changes often. */
const TRANSIENT_KEYS = 3;

const FIXED_VALUE = 'fixed';

/** What a scan has returned, also if it then failed: the JSON of its keys, without the prefix, and their values. */
interface Input {
  items: string;
}

const fixedKeysOf = (prefix: string): string[] =>
  Array.from({ length: FIXED }, (_, i) => `${prefix}${String(i).padStart(3, '0')}`);

class ListRun implements WorkloadRun<NamedClient> {
  readonly #context: WorkloadContext;
  readonly #fixed: readonly string[];
  #sequence = 0;

  constructor(context: WorkloadContext) {
    this.#context = context;
    this.#fixed = fixedKeysOf(context.prefix);
  }

  async prepare(clients: readonly NamedClient[]): Promise<void> {
    const client = new RecordingClient(clients[0]!, this.#context);
    const stored = await Promise.all(this.#fixed.map((key) => client.put(key, FIXED_VALUE)));
    for (const each of stored) if (each.kind !== 'answer') throw new Error(`a key cannot be written: ${each.reason}`);
  }

  async step(client: NamedClient, random: SeededRandom): Promise<void> {
    if (random.chance(0.3)) await this.#scan(client, random);
    else await this.#mutate(new RecordingClient(client, this.#context), random);
  }

  /** Writes or deletes a transient key. */
  async #mutate(client: RecordingClient, random: SeededRandom): Promise<void> {
    const key = `${random.pick(this.#fixed)}-${random.int(0, TRANSIENT_KEYS - 1)}`;
    if (random.chance(0.5)) await client.put(key, `${client.name}:${this.#sequence++}`);
    else await client.delete(key);
  }

  #scan(client: NamedClient, random: SeededRandom): Promise<Call> {
    const { prefix } = this.#context;
    const pageSize = random.int(15, 90);
    // One string takes a tenth of the memory of the objects, which matters in a long run.
    const input: Input = { items: '[]' };
    const scan = async (): Promise<string> => {
      const items: [string, string][] = [];
      try {
        for await (const { key, value } of client.list({ prefix, pageSize }))
          items.push([String(key).replace(prefix, '/'), String(value)]);
        return `${items.length} keys`;
      } finally {
        input.items = JSON.stringify(items);
      }
    };
    return call(this.#context, `list ${prefix} in pages of ${pageSize}`, scan, input);
  }

  async finish(client: NamedClient): Promise<void> {
    const { error } = await this.#scan(client, this.#context.random.fork('last'));
    if (error !== undefined) throw new Error(`the final scan failed: ${error}`);
  }
}

const scanOf = (prefix: string, logged: Call): Scan & { readonly logged: Call } => ({
  prefix,
  logged,
  call: logged.callMs,
  return: logged.returnMs,
  outcome: logged.outcome === 'committed' ? 'listed' : 'failed',
  get items() {
    const items: [string, string][] = JSON.parse((logged.input as Input).items);
    return items.map(([key, value]) => ({ key: key.startsWith('/') ? prefix + key.slice(1) : key, value }));
  },
});

function check({ prefix, operations, calls }: History): Anomaly[] {
  const fixed = new Map(fixedKeysOf(prefix).map((key) => [key, FIXED_VALUE]));
  const scans = calls.filter(({ input }) => input !== undefined).map((logged) => scanOf(prefix, logged));
  const wrong = scans.flatMap((scan) => {
    const message = checkScan(scan, fixed);
    return message === null ? [] : [{ message, evidence: [scan.logged] }];
  });
  const stale = checkScanFreshness(scans, operations).map(({ message, evidence, scan }) => ({
    message,
    evidence: [...evidence, scan.logged],
  }));
  return [...stale, ...wrong, ...registerAnomalies({ operations })];
}

export const LIST: Workload = {
  name: 'list',
  description: 'paginated scans during writes; each unchanged key must appear exactly once',
  isUnmeasured: true,
  start: (context) => new ListRun(context),
  check,
};
