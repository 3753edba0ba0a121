/**
 * A client that increments new counters in batches with one idempotency key, whose records a shard stores in one row.
 * It repeats parts of earlier batches, and single increments, while slots move. No counter may ever exceed 1.
 */
import { type PlainOptions, PlainWorkload } from './plain-workload.ts';

export class RetriedBatches extends PlainWorkload {
  /** The keys of each batch. Its number is its idempotency key. */
  readonly #batches: string[][] = [];

  constructor(options: PlainOptions) {
    super('retried batches', options);
  }

  async run(isRunning: () => boolean): Promise<void> {
    const { random } = this.options;
    while (isRunning()) {
      this.open = 1;
      await (this.#batches.length === 0 || random.chance(0.3) ? this.#sendNew() : this.#repeat());
      this.open = 0;
      await this.sleep(random.between(0, 4_000));
    }
  }

  #sendNew(): Promise<void> {
    const number = this.#batches.length;
    // Enough that each of several shards gets a pack.
    const keys = Array.from({ length: this.options.random.int(8, 20) }, (_, i) => `retried/${number}/${i}`);
    this.#batches.push(keys);
    return this.#increment(number, keys);
  }

  async #repeat(): Promise<void> {
    const { random } = this.options;
    const number = random.int(0, this.#batches.length - 1);
    const keys = this.#batches[number]!;
    if (random.chance(0.7))
      return this.#increment(
        number,
        keys.filter(() => random.chance(0.6)),
      );
    const key = random.pick(keys);
    const target = `/v1/kv/${key}?op=incr&timeout=1500ms`;
    this.#check(key, (await this.send<{ value: string }>('POST', target, { idempotencyKey: `b${number}` }))?.value);
  }

  async #increment(number: number, keys: readonly string[]): Promise<void> {
    const results = await this.batch(keys.map((key) => ({ op: 'incr', key, idempotency_key: `b${number}` })));
    for (const { key, value, error } of results) this.#check(key, error?.code === 'conflict' ? 'a conflict' : value);
  }

  #check(key: string, value = '1'): void {
    if (value !== '1') this.options.failed(`retried batch: the increment of ${key} returned ${value}`);
  }
}
