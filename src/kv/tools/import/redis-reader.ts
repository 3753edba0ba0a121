/**
 * Reads the strings and collections of a running Redis, with commands that Redis 5 and Quorate have. For each page of a
 * scan, it first finds the types and sizes, so that it never requests a huge value. It then reads a few keys at a time,
 * with their types and expiries, between MULTI and EXEC. A script could do both at once, but many servers forbid scripts.
 */

import {
  COLLECTION_CONTENT_TYPES,
  encodedItemBytes,
  encodeItems,
  hasPairs,
} from '../../api/format/collection-codec.ts';
import { MAX_EXPIRES_AT_MS, MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { databasePrefix, REDIS_DATABASES } from '../../api/redis/redis-keys.ts';
import type { InputItem } from './import-formats.ts';
import { accepted, type RedisCommand, type RedisConnection, type RedisReply } from './redis-connection.ts';
import type { SkippedKeys } from './skipped-keys.ts';
import { SourceClock } from './source-clock.ts';

export interface Destination {
  readonly valueBytes: number;
  /** Returns its Unix time. */
  nowMs(): Promise<number>;
}

const PAGE_KEYS = 500;
/** The limits of one MULTI block, during which the source serves no other client. A larger key is read alone. */
const BLOCK = { keys: 100, bytes: 1_048_576 };
/** The same for the collections that are measured together. */
const MEASURED = { keys: 32, elements: 32_000 };
const STEP_ELEMENTS = 100;
/** How often a key is read if it changes its type or grows between measuring and reading. */
const MAX_ATTEMPTS = 5;
/** What the source may use for an element beyond twice its bytes, with a wide margin. */
const ELEMENT_OVERHEAD_BYTES = 256;

/** The TTL of a key or field that does not exist. One without an expiry has -1. */
const MISSING = -2;

const TYPES = {
  string: { length: 'STRLEN', read: 'GETRANGE', options: [], step: '' },
  hash: { length: 'HLEN', read: 'HGETALL', options: [], step: 'HSCAN' },
  set: { length: 'SCARD', read: 'SMEMBERS', options: [], step: 'SSCAN' },
  list: { length: 'LLEN', read: 'LRANGE', options: [0, -1], step: 'LRANGE' },
  zset: { length: 'ZCARD', read: 'ZRANGE', options: [0, -1, 'WITHSCORES'], step: 'ZSCAN' },
} as const;

interface Found {
  readonly key: Buffer;
  readonly type: keyof typeof TYPES;
  /** The bytes of a string, or the elements of a collection. */
  readonly length: number;
  /** Estimated, for a collection. */
  bytes: number;
}

const latin1 = (bytes: Buffer): string => bytes.toString('latin1');

/** Splits items into runs of at most `countMax`, whose weights add up to at most `weightMax` unless one is alone. */
function* runsOf<T>(items: readonly T[], countMax: number, weightMax: number, weightOf: (item: T) => number) {
  let run: T[] = [];
  let weight = 0;
  for (const item of items) {
    if (run.length === countMax || (run.length > 0 && weight + weightOf(item) > weightMax)) {
      yield run;
      [run, weight] = [[], 0];
    }
    run.push(item);
    weight += weightOf(item);
  }
  if (run.length > 0) yield run;
}

export class RedisReader {
  readonly #source: RedisConnection;
  readonly #valueBytes: number;
  readonly #skipped: SkippedKeys;
  readonly #clock: SourceClock;
  #hasFieldExpiry = false;
  #isClusterNode = false;
  #database = 0;
  /** The keys of the current attempt that need another. */
  #changed: Buffer[] = [];

  constructor(source: RedisConnection, destination: Destination, skipped: SkippedKeys) {
    this.#source = source;
    this.#valueBytes = destination.valueBytes;
    this.#skipped = skipped;
    this.#clock = new SourceClock(source, () => destination.nowMs());
  }

  /** Yields the keys of one database or, given null, of all. Like SCAN, it may yield a key twice. */
  async *read(only: number | null, warn: (text: string) => void, isClusterNode = false): AsyncGenerator<InputItem> {
    this.#isClusterNode = isClusterNode;
    const info = await this.#describeServer();
    await this.#clock.synchronize();
    // A missing permission does not count as a missing command, or fields that should expire would become permanent.
    const probe = await this.#source.attempt(['HPTTL', '', 'FIELDS', 1, '']);
    this.#hasFieldExpiry = !(probe instanceof Error && probe.message.startsWith('ERR'));
    for (let database = only ?? 0; database <= (only ?? REDIS_DATABASES - 1); database++) {
      if (!(await this.#select(database, only !== null))) return;
      let cursor = '0';
      do {
        const [next, keys] = await this.#source.call<[Buffer, Buffer[]]>(['SCAN', cursor, 'COUNT', PAGE_KEYS]);
        cursor = latin1(next);
        yield* this.#readPage(keys);
      } while (cursor !== '0');
    }
    if (only !== null && info === null) return;
    for (const [database, keys] of await this.#countKeys(info)) {
      if (only === null && database >= REDIS_DATABASES) this.#skipped.addDatabase(database, keys);
      // An application's URL often ends in /0, and its owner may not think of the other databases.
      if (only !== null && database !== only)
        warn(`database ${database} also has keys (${keys}), but the URL selects only database ${only}`);
    }
  }

  /** Returns the number of keys of each database that has any. Without INFO, it counts only those that Quorate lacks. */
  async #countKeys(info: string | null): Promise<[database: number, keys: number][]> {
    if (info !== null)
      return [...info.matchAll(/^db(\d+):keys=([1-9]\d*)/gm)].map(([, database, keys]) => [
        Number(database),
        Number(keys),
      ]);
    const counts: [number, number][] = [];
    for (let database = REDIS_DATABASES; await this.#select(database, false); database++) {
      const keys = await this.#source.call<number>(['DBSIZE']);
      if (keys > 0) counts.push([database, keys]);
    }
    return counts;
  }

  /** Returns the text of INFO, or null if that is not permitted. Throws if the server unexpectedly lacks some keys. */
  async #describeServer(): Promise<string | null> {
    const info = await this.#source.attempt(['INFO']);
    // Every user may send HELLO.
    const description = String(info instanceof Error ? await this.#source.attempt(['HELLO', 2]) : info);
    const mode = /mode[:,](cluster|sentinel)\b/.exec(description)?.[1];
    if (mode === 'sentinel')
      throw new Error('the source runs in sentinel mode; import from the primary that it monitors');
    if (mode === 'cluster' && !this.#isClusterNode)
      throw new Error('the source runs in cluster mode; import from each primary in turn, with --from-cluster-node');
    if (mode === 'cluster' && /role[:,](slave|replica)\b/.test(description))
      throw new Error('the source is a replica in cluster mode; import from its primary');
    // Such a replica serves whatever it has, which after a restart is nothing.
    if (/^master_link_status:down/m.test(description))
      throw new Error(
        'the source is a replica that is not in sync with its primary, so it may lack keys; import from the primary, or promote the replica',
      );
    return info instanceof Error ? null : description;
  }

  /** Returns false if the source has no such database. */
  async #select(database: number, isRequired: boolean): Promise<boolean> {
    if (database === this.#database) return true;
    const reply = await this.#source.attempt(['SELECT', database]);
    if (!isRequired && reply instanceof Error && /out of range|in cluster mode/.test(reply.message)) return false;
    accepted([`SELECT ${database}`], reply);
    this.#database = database;
    return true;
  }

  async *#readPage(page: readonly Buffer[]): AsyncGenerator<InputItem> {
    let keys = page;
    for (let attempt = 1; keys.length > 0 && attempt <= MAX_ATTEMPTS; attempt++) {
      this.#changed = [];
      const found = (await Promise.all(keys.map((key) => this.#inspect(key)))).filter((each) => each !== null);
      const collections = found.filter(({ type }) => type !== 'string');
      for (const run of runsOf(collections, MEASURED.keys, MEASURED.elements, ({ length }) => length)) {
        await Promise.all(run.map(async (each) => Object.assign(each, { bytes: await this.#measure(each) })));
      }
      const fitting = found.filter(({ key, bytes }) => this.#fits(key, bytes));
      for (const run of runsOf(fitting, BLOCK.keys, BLOCK.bytes, ({ bytes }) => bytes)) {
        // In cluster mode, the keys of a block must be in one slot.
        const blocks = this.#isClusterNode ? run.map((each) => [each]) : [run];
        yield* (await Promise.all(blocks.map((block) => this.#readBlock(block, attempt === MAX_ATTEMPTS)))).flat();
      }
      keys = this.#changed;
    }
    for (const key of keys) this.#skipped.add('kept_changing', this.#nameOf(key));
  }

  /** Returns null if the key is gone, is skipped or has changed. */
  async #inspect(key: Buffer): Promise<Found | null> {
    const name = this.#nameOf(key);
    if (name.length > MAX_KEY_BYTES) return this.#skipped.add('key_too_long', name);
    const typeName = latin1(await this.#source.call<Buffer>(['TYPE', key]));
    if (typeName === 'none') return null;
    if (!Object.hasOwn(TYPES, typeName)) return this.#skipped.add('unsupported_type', name, typeName);
    const type = typeName as Found['type'];
    const length = await this.#callTyped<number>([TYPES[type].length, key]);
    return length === null ? this.#retry(key) : { key, type, length, bytes: length };
  }

  /** Estimates a collection's size. The result exceeds the limit only if the collection does. */
  async #measure({ key, type, length }: Found): Promise<number> {
    const leastBytes = length * encodedItemBytes('') * (hasPairs(type) ? 2 : 1);
    if (leastBytes > this.#valueBytes) return leastBytes;
    const memoryBytes = await this.#source.attempt(['MEMORY', 'USAGE', key, 'SAMPLES', 0]);
    if (typeof memoryBytes === 'number') {
      const isHuge = memoryBytes > 2 * this.#valueBytes + (length + 1) * ELEMENT_OVERHEAD_BYTES;
      if (isHuge || memoryBytes <= this.#valueBytes) return memoryBytes;
    }
    // Reading in small steps lets the source serve others, and ends at the limit. A step can repeat an element.
    const seen = new Set<string>();
    let [cursor, bytes] = ['0', 0];
    do {
      const reply = await this.#readStep(key, type, cursor);
      if (reply === null) break;
      const items = reply[1].map(latin1);
      for (let i = 0; i < items.length; i++) {
        const element = items[i]!;
        const valueBytes = hasPairs(type) ? encodedItemBytes(items[++i]!) : 0;
        if (type === 'list' || !seen.has(element)) bytes += encodedItemBytes(element) + valueBytes;
        seen.add(element);
      }
      cursor = latin1(reply[0]);
    } while (cursor !== '0' && bytes <= this.#valueBytes);
    return bytes;
  }

  /** Returns the next cursor and some items, as SCAN does, or null if the key has another type by now. */
  async #readStep(key: Buffer, type: Found['type'], cursor: string): Promise<[Buffer, Buffer[]] | null> {
    const { step } = TYPES[type];
    if (type !== 'list') return this.#callTyped([step, key, cursor, 'COUNT', STEP_ELEMENTS]);
    const next = Number(cursor) + STEP_ELEMENTS;
    const elements = await this.#callTyped<Buffer[]>([step, key, cursor, next - 1]);
    return elements && [Buffer.from(String(elements.length < STEP_ELEMENTS ? 0 : next)), elements];
  }

  async #readBlock(block: readonly Found[], isLastAttempt: boolean): Promise<InputItem[]> {
    const reads = block.map((found) => this.#commandsOf(found, isLastAttempt));
    const { replies, atMs } = await this.#clock.readAtomically(reads.flat());
    const items = block.map((found, i) => this.#itemOf(found, replies.slice(3 * i, 3 * i + 3), atMs, isLastAttempt));
    return (await Promise.all(items)).filter((item) => item !== null);
  }

  #commandsOf({ key, type, length }: Found, isLastAttempt: boolean): RedisCommand[] {
    const range = type === 'string' ? [0, this.#readLimit(length, isLastAttempt)] : TYPES[type].options;
    return [
      ['TYPE', key],
      ['PTTL', key],
      [TYPES[type].read, key, ...range],
    ];
  }

  /** Takes the replies to `#commandsOf`. Returns null if the key is gone, is skipped or has changed. */
  async #itemOf(
    { key, type, length }: Found,
    replies: RedisReply[],
    atMs: number,
    isLastAttempt: boolean,
  ): Promise<InputItem | null> {
    const typeNow = latin1(accepted<Buffer>(['TYPE'], replies[0]));
    const ttlMs = accepted<number>(['PTTL'], replies[1]);
    if (typeNow === 'none' || ttlMs === MISSING) return null;
    if (typeNow !== type) return this.#retry(key);
    const read = accepted<Buffer | Buffer[]>([TYPES[type].read], replies[2]);
    // All fields of the hash have expired.
    if (Array.isArray(read) && read.length === 0) return null;
    const value = Array.isArray(read) ? Buffer.from(encodeItems(read.map(latin1)), 'latin1') : read;
    if (!this.#fits(key, value.length)) return null;
    if (type === 'string' && value.length > this.#readLimit(length, isLastAttempt)) return this.#retry(key);
    const name = this.#nameOf(key);
    const fieldTtls = type === 'hash' ? await this.#fieldTtls(key, read as Buffer[]) : [];
    if (fieldTtls.some((ttl) => ttl >= 0)) return this.#skipped.add('field_expiry', name);
    // A field that has vanished may have had an expiry. If that happens every time, a client is deleting fields.
    if (fieldTtls.includes(MISSING) && !isLastAttempt) return this.#retry(key);
    const expiresAtMs = ttlMs < 0 ? undefined : Math.min(atMs + ttlMs, MAX_EXPIRES_AT_MS);
    const position = `key ${JSON.stringify(name.toString())}`;
    const contentType = type === 'string' ? null : COLLECTION_CONTENT_TYPES[type];
    return { key: name, value, contentType, expiresInMs: null, expiresAtMs, position };
  }

  /** How much of a string to accept. One more byte is requested, which shows that it has grown beyond that. */
  #readLimit(length: number, isLastAttempt: boolean): number {
    return isLastAttempt ? this.#valueBytes : Math.min(this.#valueBytes, 2 * length + 16_384);
  }

  /** Takes fields and values in turn. Returns nothing if the source has no expiry for fields. */
  async #fieldTtls(key: Buffer, items: readonly Buffer[]): Promise<number[]> {
    if (!this.#hasFieldExpiry) return [];
    const fields = items.filter((_, i) => i % 2 === 0);
    return (await this.#callTyped<number[]>(['HPTTL', key, 'FIELDS', fields.length, ...fields])) ?? [MISSING];
  }

  /** Returns null if the key has another type by now. */
  async #callTyped<T extends RedisReply>(command: RedisCommand): Promise<T | null> {
    const reply = await this.#source.attempt(command);
    return reply instanceof Error && reply.message.startsWith('WRONGTYPE') ? null : accepted<T>(command, reply);
  }

  /** Reports the key as skipped if not. */
  #fits(key: Buffer, bytes: number): boolean {
    if (bytes > this.#valueBytes) this.#skipped.add('value_too_large', this.#nameOf(key));
    return bytes <= this.#valueBytes;
  }

  #retry(key: Buffer): null {
    this.#changed.push(key);
    return null;
  }

  #nameOf(key: Buffer): Buffer {
    return Buffer.concat([Buffer.from(databasePrefix(this.#database)), key]);
  }
}
