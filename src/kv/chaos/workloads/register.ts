/** Registers: puts, gets and deletes, with and without conditions, some of them without an idempotency key. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { registerAnomalies } from './check.ts';
import { RecordingClient, type WriteOptions } from './recording-client.ts';
import type { NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.ts';

const KEYS = 12;

class RegisterRun implements WorkloadRun<NamedClient> {
  readonly #context: WorkloadContext;
  readonly #keys: readonly string[];
  /** Last revision seen, by client and key. */
  readonly #seen = new Map<string, string>();
  #sequence = 0;

  constructor(context: WorkloadContext) {
    this.#context = context;
    // A hash tag puts three of the keys in one slot.
    this.#keys = Array.from({ length: KEYS }, (_, i) => `${context.prefix}${i < 3 ? context.movingTag : ''}${i}`);
  }

  async step(named: NamedClient, random: SeededRandom): Promise<void> {
    const client = new RecordingClient(named, this.#context);
    const key = random.pick(this.#keys);
    const place = `${client.name} ${key}`;
    const seen = this.#seen.get(place);
    const guard: WriteOptions = random.chance(0.3) ? { idempotencyKey: false } : {};
    const value = `${client.name}:${this.#sequence++}`;
    const roll = random.next();
    const held: WriteOptions = seen === undefined ? guard : { ...guard, ifMatch: seen };
    const attempt = await (roll < 0.4
      ? client.get(key)
      : roll < 0.65
        ? client.put(key, value, guard)
        : roll < 0.85
          ? client.put(key, value, held)
          : roll < 0.92
            ? client.put(key, value, { ...guard, ifNoneMatch: '*' })
            : client.delete(key, roll < 0.96 ? held : guard));
    if (attempt.kind !== 'answer' || !('revision' in attempt.answer)) return;
    const { revision } = attempt.answer;
    if (typeof revision === 'number') this.#seen.set(place, String(revision));
  }

  finish(client: NamedClient): Promise<void> {
    return new RecordingClient(client, this.#context).readAll(this.#keys);
  }
}

export const REGISTER: Workload = {
  name: 'register',
  description: 'PUT, GET and DELETE with If-Match and If-None-Match; every key linearizable, revisions only grow',
  clients: 4,
  start: (context) => new RegisterRun(context),
  check: registerAnomalies,
};
