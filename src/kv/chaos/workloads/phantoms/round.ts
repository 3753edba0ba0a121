/** The requests of the phantom workload. Each round has eight keys of its own, and one range that most requests are about. */

import type { SeededRandom } from '../../../../seeded-random.ts';
import type { QuorateClient } from '../../../client/index.ts';
import { call, type Environment, retryOptions } from '../calls.ts';
import type { Keys, Operation, Result, Test, Write } from './history.ts';

type Document = Parameters<QuorateClient['rawTxn']>[0];
type Comparison = NonNullable<Document['compare']>[number];

interface Range {
  readonly bounds: { readonly prefix?: string; readonly start?: string; readonly end?: string };
  readonly keys: Keys;
}

/** A comparison as it is sent, and as the checker needs it. */
interface Condition {
  readonly comparison: Comparison;
  readonly test: Test;
}

interface Page {
  readonly items?: readonly { readonly key: string; readonly value?: string }[];
  readonly count?: number;
  readonly cursor?: string;
  readonly fingerprint: string;
}

/** Sends `GET /v1/kv` to some node and returns the body, because the client's lists do not show their fingerprints. */
export type ListRequest = (query: Readonly<Record<string, string>>, random: SeededRandom) => Promise<unknown>;

/** In the order of their keys. `t0` to `t2` and `x` have the round's hash tag, and the others are on any shard. */
const TAGGED = ['t0', 't1', 't2'];
const SPREAD = ['w0', 'w1', 'w2'];
const OUTSIDE = ['x', 'y'];
const NAMES = [...TAGGED, ...SPREAD, ...OUTSIDE];

/** Short enough to end within a round. */
const TTLS = ['5ms', '20ms', '80ms'];
/** Enough transactions that some still wait for the marker when an insert and the use of the marker have ended. */
const QUEUED = 4;
const TRANSACT_TIMEOUT_MS = 3_000;

const describeWrites = (writes: readonly Write[]): string =>
  writes.map(({ action, key }) => `${action} ${key}`).join(', ') || 'nothing';

const describeTest = (test: Test): string =>
  'exists' in test
    ? `${test.exists ? 'any' : 'none'} of ${test.keys} exists`
    : `${test.keys} as in ${test.unchangedSince}`;

/** The methods that send requests resolve to true if all of them got a result. */
export class Round {
  readonly #env: Environment;
  readonly #list: ListRequest;
  readonly #random: SeededRandom;
  readonly #number: number;
  readonly #prefix: string;
  readonly #tag: string;
  readonly #range: Range;
  /** A key outside the range. Transactions contend for it, so they wait for its lock while they hold the range. */
  readonly #marker: string;
  readonly #hasTtls: boolean;
  #operations = 0;

  /** @param tag a hash tag, with its braces */
  constructor(env: Environment, list: ListRequest, random: SeededRandom, number: number, tag: string) {
    this.#env = env;
    this.#list = list;
    this.#random = random;
    this.#number = number;
    this.#prefix = `${env.prefix}${number}/`;
    this.#tag = tag;
    this.#range = this.#drawRange();
    this.#marker = random.pick(['x', 'y', 'y', 'y']);
    this.#hasTtls = random.chance(0.2);
  }

  #keyOf(name: string): string {
    return `${this.#prefix}${name[0]}${TAGGED.includes(name) || name === 'x' ? this.#tag : ''}/${name}`;
  }

  #drawRange(): Range {
    const between = (keys: Keys, next: string): Range => ({
      bounds: { start: this.#keyOf(keys[0]!), end: this.#keyOf(next) },
      keys,
    });
    const tagged = { bounds: { prefix: `${this.#prefix}t${this.#tag}/` }, keys: TAGGED };
    const spread = { bounds: { prefix: `${this.#prefix}w/` }, keys: SPREAD };
    return this.#random.pick([
      tagged,
      tagged,
      spread,
      spread,
      between(['t0', 't1'], 't2'),
      between(['t2', 'w0', 'w1'], 'w2'),
      { bounds: { ...spread.bounds, start: this.#keyOf('w1') }, keys: ['w1', 'w2'] },
    ]);
  }

  #drawWrite(): Write {
    const random = this.#random;
    const key = random.pick(random.chance(0.85) ? this.#range.keys : [...TAGGED, ...SPREAD]);
    if (random.chance(0.25)) return { key, action: 'delete' };
    return { key, action: this.#hasTtls && random.chance(0.6) ? 'put with ttl' : 'put' };
  }

  #ttlOf({ action }: Write): { ttl?: string } {
    return action === 'put with ttl' ? { ttl: this.#random.pick(TTLS) } : {};
  }

  async #record(
    description: string,
    operation: Omit<Operation, 'kind' | 'round' | 'id'>,
    run: (id: string) => Promise<Result>,
  ): Promise<boolean> {
    const id = `r${this.#number}.${++this.#operations}`;
    const input: Operation = { kind: 'operation', round: this.#number, id, ...operation };
    return (await call(this.#env, `${id} (${description})`, () => run(id), input)).outcome === 'committed';
  }

  /** Sends single writes. The client joins several of them into a batch. */
  async #write(client: QuorateClient, writes: readonly Write[]): Promise<boolean> {
    const send = (write: Write): Promise<boolean> =>
      this.#record(describeWrites([write]), { success: [write] }, async (id) => {
        const [key, options] = [this.#keyOf(write.key), retryOptions(this.#random)];
        if (write.action === 'delete') await client.delete(key, options);
        else await client.put(key, id, { ...options, ...this.#ttlOf(write) });
        return {};
      });
    return (await Promise.all(writes.map(send))).every(Boolean);
  }

  /** Both branches of the transaction read `reads` first. */
  #commit(
    client: QuorateClient,
    conditions: readonly Condition[],
    reads: Keys,
    success: readonly Write[],
    failure: readonly Write[] = [],
  ): Promise<boolean> {
    const tests = conditions.map(({ test }) => test);
    const [then, otherwise] = [success, failure].map(describeWrites);
    const branches =
      tests.length === 0 ? then : `if ${tests.map(describeTest).join(' and ')} ${then} else ${otherwise}`;
    return this.#record(`get ${reads.join() || 'nothing'}; ${branches}`, { tests, success, failure }, async (value) => {
      const branchOf = (writes: readonly Write[]): NonNullable<Document['success']> => [
        ...reads.map((name) => ({ op: 'get', key: this.#keyOf(name) }) as const),
        ...writes.map((write) =>
          write.action === 'delete'
            ? ({ op: 'delete', key: this.#keyOf(write.key) } as const)
            : ({ op: 'put', key: this.#keyOf(write.key), value, ...this.#ttlOf(write) } as const),
        ),
      ];
      const compare = conditions.map(({ comparison }) => comparison);
      const document = { compare, success: branchOf(success), failure: branchOf(failure) };
      const { succeeded, results } = await client.rawTxn(document, retryOptions(this.#random));
      return { succeeded, values: Object.fromEntries(reads.map((name, i) => [name, results[i]!.value ?? null])) };
    });
  }

  #exists({ bounds, keys }: Range, exists: boolean): Condition {
    return { comparison: { ...bounds, exists }, test: { keys, exists } };
  }

  /** Returns what a page shows, and the keys that it is known to cover. */
  #readPage(ordered: Keys, items: NonNullable<Page['items']>, isComplete: boolean): [Result, Keys] {
    const found = new Map(items.map(({ key, value }) => [key.slice(-2), value ?? (true as const)]));
    const covered = isComplete ? ordered : ordered.slice(0, ordered.findLastIndex((name) => found.has(name)) + 1);
    return [{ values: Object.fromEntries([...covered.map((name) => [name, null]), ...found]) }, covered];
  }

  /** Lists or counts a range. Resolves to the comparison with its fingerprint, or to null. */
  async #fingerprint({ bounds, keys }: Range): Promise<Condition | null> {
    const random = this.#random;
    const mode = random.pick(['list', 'list', 'keys_only', 'count_only']);
    const limit = mode === 'count_only' ? null : random.pick([null, null, 1, 2]);
    const ordered = mode !== 'count_only' && random.chance(0.3) ? keys.toReversed() : keys;
    const query = {
      ...bounds,
      fingerprint: 'true',
      ...(mode !== 'list' && { [mode]: 'true' }),
      ...(limit !== null && { limit: `${limit}` }),
      ...(ordered !== keys && { reverse: 'true' }),
    };
    let condition: Condition | null = null;
    const description = `${mode} ${ordered}${limit === null ? '' : `, limit ${limit}`}`;
    await this.#record(description, { returnsFingerprint: true }, async (id) => {
      const { items, count, cursor, fingerprint } = (await this.#list(query, random)) as Page;
      const isCut = cursor !== undefined && items?.length === limit;
      const [result, covered]: [Result, Keys] = items
        ? this.#readPage(ordered, items, cursor === undefined)
        : cursor === undefined
          ? [{ counted: { keys, count: count! } }, keys]
          : [{}, []];
      const test = { unchangedSince: id, keys: covered, possibleKeys: isCut ? covered : keys };
      condition = { comparison: { fingerprint }, test };
      return result;
    });
    return condition;
  }

  /** Lists or counts the range in `transact`. The result is what the last run of the function has found. */
  #transact(client: QuorateClient, write: Write): Promise<boolean> {
    const { bounds, keys } = this.#range;
    const [counts, reverse] = [this.#random.chance(0.4), this.#random.chance(0.3)];
    const limit = this.#random.pick([undefined, undefined, 1, 2]);
    const ordered = reverse ? keys.toReversed() : keys;
    const reading = counts ? `count ${keys}` : `list ${ordered}, limit ${limit ?? 'none'}`;
    return this.#record(`transact: ${reading}; ${describeWrites([write])}`, { success: [write] }, (id) =>
      client.transact(
        async (tx): Promise<Result> => {
          const found = await (counts ? tx.count(bounds) : tx.list({ ...bounds, limit, reverse }));
          if (write.action === 'delete') tx.delete(this.#keyOf(write.key));
          else tx.put(this.#keyOf(write.key), id, { ttl: 'none', ...this.#ttlOf(write) });
          if (typeof found === 'number') return { counted: { keys, count: found } };
          const items = found.map(({ key, value }) => ({ key: String(key), value: String(value) }));
          return this.#readPage(ordered, items, items.length !== limit)[0];
        },
        { timeoutMs: TRANSACT_TIMEOUT_MS },
      ),
    );
  }

  /** Creates some keys in the range, so that it does not always begin empty. */
  async fill(client: QuorateClient): Promise<boolean> {
    const names = this.#random.shuffle(this.#range.keys).slice(0, this.#random.pick([0, 0, 1, 2]));
    return this.#write(
      client,
      names.map((key) => ({ key, action: this.#hasTtls ? 'put with ttl' : 'put' })),
    );
  }

  /**
   * Inserts a key while transactions that found the range empty are queued for the marker, and then uses the marker. If
   * the insert gets past their range locks, they miss it but come after the use of the marker, which no order explains.
   */
  async insertUnderLocks(anyClient: () => QuorateClient): Promise<boolean> {
    const isEmpty = this.#random.chance(0.5) ? this.#exists(this.#range, false) : await this.#fingerprint(this.#range);
    if (isEmpty === null) return false;
    const mark: Write[] = [{ key: this.#marker, action: 'put' }];
    const queued = Array.from({ length: QUEUED }, () =>
      this.#commit(anyClient(), [isEmpty], [this.#marker], mark, mark),
    );
    await Promise.race(queued);
    const [client, key] = [anyClient(), this.#random.pick(this.#range.keys)];
    const hasWritten = (await this.#write(client, [{ key, action: 'put' }])) && (await this.#useMarker(client));
    return (await Promise.all(queued)).every(Boolean) && hasWritten;
  }

  /** Changes the range without comparing it, and then uses the marker. */
  async change(client: QuorateClient): Promise<boolean> {
    const random = this.#random;
    const first = this.#drawWrite();
    const writes = [first, ...(random.chance(0.4) ? [this.#drawWrite()].filter(({ key }) => key !== first.key) : [])];
    if (!(await (random.chance(0.7) ? this.#write(client, writes) : this.#commit(client, [], [], writes))))
      return false;
    return this.#useMarker(client);
  }

  #useMarker(client: QuorateClient): Promise<boolean> {
    if (this.#random.chance(0.5)) return this.#write(client, [{ key: this.#marker, action: 'put' }]);
    return this.#record(`get ${this.#marker}`, {}, async () => {
      const found = await client.get(this.#keyOf(this.#marker));
      return { values: { [this.#marker]: found?.value.toString() ?? null } };
    });
  }

  /** Commits a transaction that compares the range. Two that both write into the range would show write skew. */
  async compare(client: QuorateClient): Promise<boolean> {
    const random = this.#random;
    const marker: Write = { key: this.#marker, action: 'put' };
    if (random.chance(0.15)) return this.#transact(client, random.chance(0.6) ? this.#drawWrite() : marker);
    const first = random.chance(0.6)
      ? await this.#fingerprint(this.#range)
      : this.#exists(this.#range, random.chance(0.3));
    if (first === null) return false;
    const conditions = random.chance(0.15) ? [first, this.#exists(this.#drawRange(), false)] : [first];
    switch (random.pick(['mark', 'mark', 'mark', 'write', 'write', 'read'] as const)) {
      case 'mark':
        return this.#commit(client, conditions, [marker.key], [marker], random.chance(0.5) ? [marker] : []);
      case 'write':
        return this.#commit(client, conditions, [], [this.#drawWrite()]);
      case 'read':
        return this.#commit(client, conditions, OUTSIDE, []);
    }
  }

  /** Reads all keys, which shows the writes that no other request has seen. */
  readAll(client: QuorateClient): Promise<boolean> {
    return this.#commit(client, [], NAMES, []);
  }

  /** Commits a transaction that needs range comparisons, and nothing else. */
  probe(client: QuorateClient): Promise<boolean> {
    return this.#commit(client, [this.#exists(this.#range, false)], [], [{ key: 'y', action: 'delete' }]);
  }
}
