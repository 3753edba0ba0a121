/**
 * Appends to lists by compare-and-swap. Each read reveals the order of earlier appends, exposing lost, duplicate and
 * reordered writes.
 */

import type { SeededRandom } from '../../../seeded-random.ts';
import { appendModel, parseList } from '../checker/append-model.ts';
import { singleKeyAnomalies } from './check.ts';
import type { Attempt } from './recorder.ts';
import { RecordingClient } from './recording-client.ts';
import type { NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.ts';

const LISTS = 4;
/** Switch to a new key at this length to keep values small. */
const MAX_ELEMENTS = 150;
const MAX_ROUNDS = 8;

class AppendRun implements WorkloadRun<NamedClient> {
  readonly #context: WorkloadContext;
  readonly #usedKeys = new Set<string>();
  readonly #generation: number[] = new Array(LISTS).fill(0);
  #sequence = 0;

  constructor(context: WorkloadContext) {
    this.#context = context;
  }

  async step(named: NamedClient, random: SeededRandom): Promise<void> {
    const client = new RecordingClient(named, this.#context);
    const list = random.int(0, LISTS - 1);
    const key = this.#keyOf(list);
    this.#usedKeys.add(key);
    if (random.chance(0.3)) await client.get(key);
    else await this.#append(client, list, key, random);
  }

  #keyOf(list: number): string {
    return `${this.#context.prefix}${list}/${this.#generation[list]}`;
  }

  async #append(client: RecordingClient, list: number, key: string, random: SeededRandom): Promise<void> {
    const element = `${client.name}:${this.#sequence++}`;
    await client.recorded({ kind: 'append', key, value: element }, async () => {
      for (let round = 0; round < MAX_ROUNDS; round++) {
        const attempt = await this.#round(client, list, key, element, random);
        if (attempt !== null) return attempt;
      }
      return { kind: 'failed', reason: 'too many write conflicts' };
    });
  }

  /** Returns null on a write conflict. */
  async #round(
    client: RecordingClient,
    list: number,
    key: string,
    element: string,
    random: SeededRandom,
  ): Promise<Attempt | null> {
    const read = await client.get(key);
    // No write was sent, so the append definitely failed.
    if (read.kind !== 'answer') return { kind: 'failed', reason: read.reason };
    const found = read.answer.kind === 'found' ? read.answer : null;
    const before = found === null ? [] : parseList(found.value);
    // The read is in the history, so the checker reports the value.
    if (before === null) return { kind: 'failed', reason: 'malformed value' };
    const elements = [...before, element];
    const guard = found === null ? { ifNoneMatch: '*' as const } : { ifMatch: String(found.revision) };
    // Conditional writes can be retried without an idempotency key; cover both paths.
    const keyed = random.chance(0.5) ? {} : { idempotencyKey: false as const };
    const value = JSON.stringify(elements);
    const written = await client.write(key, value, { ...guard, ...keyed });
    if (written.kind !== 'answer') return written;
    if (written.answer.kind === 'precondition_failed') return null;
    if (elements.length >= MAX_ELEMENTS && this.#keyOf(list) === key) this.#generation[list]!++;
    return { kind: 'answer', answer: { kind: 'stored', value } };
  }

  finish(client: NamedClient): Promise<void> {
    return new RecordingClient(client, this.#context).readAll([...this.#usedKeys]);
  }
}

export const APPEND: Workload = {
  name: 'append',
  description: 'list appends under If-Match; none may be lost, duplicated or reordered',
  isUnmeasured: true,
  start: (context) => new AppendRun(context),
  check: ({ operations }) => singleKeyAnomalies(appendModel(), operations),
};
