/**
 * Increments counters by compare-and-swap with idempotency keys. Resends writes with unknown outcomes, and some
 * acknowledged ones, which must return the original response.
 */

import type { SeededRandom } from '../../../seeded-random.ts';
import { counterModel, parseInteger } from '../checker/append-model.ts';
import { checkCounter, checkRepeat, type RepeatedWrite } from '../checker/counter-oracle.ts';
import { sleep } from '../support/sleep.ts';
import { singleKeyAnomalies } from './check.ts';
import type { Attempt } from './recorder.ts';
import { RecordingClient, type WriteOptions } from './recording-client.ts';
import type { Anomaly, History, NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.ts';

const COUNTERS = 3;
/** Keeps resends within the ten-minute lifetime of idempotency records. */
const MAX_RESENDS = 30;

class CounterRun implements WorkloadRun<NamedClient> {
  readonly #context: WorkloadContext;
  readonly #keys: readonly string[];
  #sequence = 0;

  constructor(context: WorkloadContext) {
    this.#context = context;
    this.#keys = Array.from({ length: COUNTERS }, (_, i) => `${context.prefix}${i === 0 ? context.movingTag : i}`);
  }

  async step(named: NamedClient, random: SeededRandom): Promise<void> {
    const client = new RecordingClient(named, this.#context);
    const key = random.pick(this.#keys);
    if (random.chance(0.25)) await client.get(key);
    else await client.recorded({ kind: 'add', key, value: '1' }, () => this.#add(client, key, random));
  }

  async #add(client: RecordingClient, key: string, random: SeededRandom): Promise<Attempt> {
    const read = await client.get(key);
    if (read.kind !== 'answer') return { kind: 'failed', reason: read.reason };
    const found = read.answer.kind === 'found' ? read.answer : null;
    const before = parseInteger(found?.value ?? '0');
    // The read is in the history, so the checker reports the value.
    if (Number.isNaN(before)) return { kind: 'failed', reason: 'malformed value' };
    const value = String(before + 1);
    const idempotencyKey = `${client.name}-${this.#sequence++}`;
    const condition = found === null ? { ifNoneMatch: '*' as const } : { ifMatch: String(found.revision) };
    const guard: WriteOptions = { ...condition, idempotencyKey };
    const written = await this.#untilKnown(client, key, value, guard);
    if (written.kind !== 'answer') return written;
    if (random.chance(0.15)) await this.#resend(client, key, value, guard, written);
    if (written.answer.kind === 'precondition_failed') return { kind: 'failed', reason: 'write conflict' };
    return { kind: 'answer', answer: { kind: 'stored', value } };
  }

  async #untilKnown(client: RecordingClient, key: string, value: string, guard: WriteOptions): Promise<Attempt> {
    let attempt = await client.write(key, value, guard);
    for (let sent = 1; attempt.kind === 'unknown' && sent < MAX_RESENDS && !this.#context.signal.aborted; sent++) {
      await sleep(200, this.#context.signal);
      const next = await client.write(key, value, guard);
      // A failed retry says nothing about earlier attempts.
      if (next.kind === 'answer') attempt = next;
    }
    return attempt;
  }

  async #resend(
    client: RecordingClient,
    key: string,
    value: string,
    guard: WriteOptions,
    first: Attempt,
  ): Promise<void> {
    const { now, log } = this.#context;
    const callMs = now();
    const second = await client.write(key, value, guard);
    if (first.kind !== 'answer' || second.kind !== 'answer') return;
    const idempotencyKey = String(guard.idempotencyKey);
    const input: RepeatedWrite = { key, idempotencyKey, answers: [first.answer, second.answer] };
    const name = `repeat the put of ${key} with the idempotency key ${idempotencyKey}`;
    log({ name, client: client.name, callMs, returnMs: now(), outcome: 'committed', result: second.answer, input });
  }

  finish(client: NamedClient): Promise<void> {
    return new RecordingClient(client, this.#context).readAll(this.#keys);
  }
}

function check({ operations, calls }: History): Anomaly[] {
  const repeats = calls.flatMap((call) =>
    call.input === undefined
      ? []
      : checkRepeat(call.input as RepeatedWrite).map((message) => ({ message, evidence: [call] })),
  );
  return [...checkCounter(operations), ...repeats, ...singleKeyAnomalies(counterModel, operations)];
}

export const COUNTER: Workload = {
  name: 'counter',
  description: 'increments resent with an idempotency key; each must apply exactly once',
  isUnmeasured: true,
  start: (context) => new CounterRun(context),
  check,
};
