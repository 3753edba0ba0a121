/**
 * A client that deletes prefixes, and sends each request several times with one idempotency key. It checks that a
 * completed deletion leaves no older key, and that no duplicate deletes a key that was written after the response.
 */
import { LEVEL_6 } from '../../../src/shardctrl/index.ts';
import { type PlainOptions, PlainWorkload } from './plain-workload.ts';

export class RangeDeletions extends PlainWorkload {
  constructor(options: PlainOptions) {
    super('range deletions', options);
  }

  async run(isRunning: () => boolean): Promise<void> {
    const { random } = this.options;
    // A node that has yet to learn of this level runs a duplicate as if it had just been sent.
    const upgrade = await this.send<{ level: number }>('GET', '/v1/admin/upgrade', {});
    const hasDuplicates = upgrade !== null && upgrade.level >= LEVEL_6;
    for (let round = 1; isRunning(); round++) {
      this.open = 1;
      await this.#round(random.chance(0.3) ? `{range/${round}}` : `range/${round}/`, hasDuplicates);
      this.open = 0;
      await this.sleep(random.between(0, 6_000));
    }
  }

  async #round(prefix: string, hasDuplicates: boolean): Promise<void> {
    const { random, failed } = this.options;
    const keys = Array.from({ length: random.int(1, 8) }, (_, i) => `${prefix}${i}`);
    const old = await this.#put(keys, 'old');
    const target = `/v1/kv?prefix=${encodeURIComponent(prefix)}&timeout=1500ms`;
    const remove = () => this.send<{ more: boolean }>('DELETE', target, { idempotencyKey: prefix });
    const racing = hasDuplicates && this.sleep(random.between(0, 20)).then(remove);
    const response = await remove();
    if (response === null) return;
    const rewritten = await this.#put(
      keys.filter(() => random.chance(0.5)),
      'new',
    );
    await Promise.all([racing, hasDuplicates && remove()]);
    for (const { key, status, value } of await this.batch(keys.map((key) => ({ op: 'get', key })))) {
      if (status === 404 && rewritten.includes(key)) failed(`range deletion: a duplicate deleted the newer ${key}`);
      if (value === 'old' && old.includes(key) && !response.more) failed(`range deletion: ${key} has survived`);
    }
  }

  /** Resolves to the keys that were certainly stored. */
  async #put(keys: readonly string[], value: string): Promise<string[]> {
    const results = await this.batch(keys.map((key) => ({ op: 'put', key, value })));
    return results.filter(({ status }) => status < 300).map(({ key }) => key);
  }
}
