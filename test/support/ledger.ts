/** A bank with a record of each transfer, from which a copy can be checked for whole transactions and their order. */
import { expect } from 'vitest';
import type { QuorateClient } from '../../src/kv/client/index.ts';

const ACCOUNTS = 12;

interface Entry {
  readonly from: string;
  readonly to: string;
  readonly amount: number;
  /** The key of the transfer that had last been acknowledged when this one began. */
  readonly after: string | null;
}

export class Ledger {
  readonly #client: QuorateClient;
  readonly #random: () => number;
  readonly #prefix: string;
  #started = 0;
  #acknowledged: string | null = null;

  constructor(client: QuorateClient, random: () => number = Math.random, prefix = '') {
    this.#client = client;
    this.#random = random;
    this.#prefix = prefix;
  }

  /** @param bytes the least size of the transfer's record */
  async transfer(bytes = 0): Promise<void> {
    const first = Math.floor(this.#random() * ACCOUNTS);
    const second = (first + 1 + Math.floor(this.#random() * (ACCOUNTS - 1))) % ACCOUNTS;
    const [from, to] = [`${this.#prefix}account/${first}`, `${this.#prefix}account/${second}`];
    const amount = ++this.#started;
    const key = `${this.#prefix}transfer/${amount}`;
    const entry: Entry = { from, to, amount, after: this.#acknowledged };
    await this.#client
      .txn()
      .incr(from, -amount)
      .incr(to, amount)
      .put(key, JSON.stringify(entry).padEnd(bytes))
      .commit();
    this.#acknowledged = key;
  }

  /** Requires that each balance in `copy` matches its transfers, and that none lacks an earlier one. Returns their number. */
  async audit(copy: QuorateClient): Promise<number> {
    const entries = new Map<string, Entry>();
    const [expected, balances]: [Record<string, number>, Record<string, number>] = [{}, {}];
    for await (const { key, value } of copy.list({ prefix: `${this.#prefix}transfer/` }))
      entries.set(String(key), JSON.parse(String(value)));
    for await (const { key, value } of copy.list({ prefix: `${this.#prefix}account/` }))
      balances[String(key)] = Number(String(value));
    for (const { from, to, amount } of entries.values()) {
      expected[from] = (expected[from] ?? 0) - amount;
      expected[to] = (expected[to] ?? 0) + amount;
    }
    expect(balances).toEqual(expected);
    expect([...entries.values()].filter(({ after }) => after !== null && !entries.has(after))).toEqual([]);
    return entries.size;
  }
}
