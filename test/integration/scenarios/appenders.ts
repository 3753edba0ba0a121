/**
 * Clients that append to lists with compare-and-swap. Checks that every acknowledged append appears exactly once, in
 * per-client order, and that the history is linearizable.
 */

import { appendModel } from '../../../src/kv/chaos/checker/append-model.ts';
import { HistoryRecorder } from '../../../src/kv/chaos/checker/history.ts';
import { checkLinearizable } from '../../../src/kv/chaos/checker/linearizability.ts';
import { OutcomeUnknown, type QuorateClient, QuorateError } from '../../../src/kv/client/index.ts';
import { clientOf, type SimCluster } from './helpers.ts';

interface Client {
  readonly name: string;
  readonly client: QuorateClient;
}

export interface AppendResult {
  /** Append counts by outcome. `rejected` means definitely not applied. */
  readonly acknowledged: number;
  readonly rejected: number;
  readonly unknown: number;
  /** Empty if all checks passed. */
  readonly violations: readonly string[];
}

export class Appenders {
  readonly #cluster: SimCluster;
  readonly #lists: readonly string[];
  readonly #history: HistoryRecorder;
  readonly #clients: readonly Client[];
  readonly #loops: Promise<unknown>;
  /** By list and client, the elements that were acknowledged, in order. */
  readonly #acknowledged = new Map<string, string[]>();
  readonly #counts = { acknowledged: 0, rejected: 0, unknown: 0 };
  #running = true;

  private constructor(cluster: SimCluster, lists: readonly string[], clients: number) {
    this.#cluster = cluster;
    this.#lists = lists;
    this.#history = new HistoryRecorder(() => cluster.scheduler.nowMs);
    this.#clients = Array.from({ length: clients }, (_, i) => {
      const name = `c${i + 1}`;
      // Half of the clients route directly to leaders; the others rely on forwarding.
      return { name, client: clientOf(cluster, name, { direct: i % 2 === 0 }) };
    });
    this.#loops = Promise.all(this.#clients.map((client, i) => this.#loop(client, i)));
  }

  static start(cluster: SimCluster, lists: readonly string[], clients: number): Appenders {
    return new Appenders(cluster, lists, clients);
  }

  get acknowledged(): number {
    return this.#counts.acknowledged;
  }

  async #loop(client: Client, first: number): Promise<void> {
    for (let n = 0; this.#running; n++) {
      await this.#append(client, this.#lists[(first + n) % this.#lists.length]!, `${client.name}.${n}`);
      await new Promise<void>((resume) => this.#cluster.scheduler.after(15, resume));
    }
  }

  async #append({ name, client }: Client, key: string, element: string): Promise<void> {
    const id = this.#history.invoke({ client: name, kind: 'append', key, value: element });
    try {
      const value = await appendOnce(client, key, element);
      this.#history.ok(id, { kind: 'stored', value });
      this.#counts.acknowledged++;
      const place = `${key} ${name}`;
      this.#acknowledged.set(place, [...(this.#acknowledged.get(place) ?? []), element]);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      const open = error instanceof OutcomeUnknown;
      this.#counts[open ? 'unknown' : 'rejected']++;
      if (open) this.#history.unknown(id, error.message);
      else this.#history.fail(id, error.message);
    }
  }

  /** Waits for appends in flight, then checks the lists. */
  async stop(): Promise<AppendResult> {
    this.#running = false;
    await this.#cluster.settle(this.#loops, 120_000);
    const violations: string[] = [];
    for (const key of this.#lists) {
      const id = this.#history.invoke({ client: 'reader', kind: 'get', key });
      const found = await this.#cluster.settle(this.#clients[0]!.client.get(key));
      const value = found === null ? '[]' : String(found.value);
      this.#history.ok(id, { kind: 'found', value });
      violations.push(...this.#checkList(key, JSON.parse(value) as string[]));
    }
    for (const { client } of this.#clients) client.close();
    const verdict = checkLinearizable(appendModel(), this.#history.operations());
    if (!verdict.ok) violations.push(verdict.kind === 'violation' ? verdict.violation.message : verdict.message);
    return { ...this.#counts, violations };
  }

  #checkList(key: string, list: readonly string[]): string[] {
    const violations: string[] = [];
    if (new Set(list).size < list.length) violations.push(`${key} contains a duplicate: ${list}`);
    for (const { name } of this.#clients) {
      const acknowledged = this.#acknowledged.get(`${key} ${name}`) ?? [];
      const shown = list.filter((element) => acknowledged.includes(element));
      if (String(shown) !== String(acknowledged)) {
        violations.push(`${key}: expected ${name}'s appends ${acknowledged}, found ${shown}`);
      }
    }
    return violations;
  }
}

/** Appends an element, retrying on conflict, and returns the list written. */
async function appendOnce(client: QuorateClient, key: string, element: string): Promise<string> {
  for (;;) {
    const found = await client.get(key);
    const list = found === null ? [] : (JSON.parse(String(found.value)) as string[]);
    const value = JSON.stringify([...list, element]);
    try {
      await client.put(key, value, found === null ? { ifNoneMatch: '*' } : { ifMatch: found.revision });
      return value;
    } catch (error) {
      if (!(error instanceof QuorateError) || error.code !== 'precondition_failed') throw error;
    }
  }
}
