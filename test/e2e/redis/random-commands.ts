/** Generates the commands of the differential test, mostly valid ones on a few keys, and often with one flaw. */
import type { SeededRandom } from '../../../src/seeded-random.ts';

export type Args = readonly string[];
/** One or several arguments. */
type Part = string | readonly Part[];

const KEYS = ['a', 'b', 'A', '', 'k\0\xff\r\n'];
export const ALL_KEYS = [...KEYS, 'hash', 'set', 'set2', 'list', 'list2', 'zset', 'zset2', 'lex'];
const [MAX_INT64, MIN_INT64] = [String(2n ** 63n - 1n), String(-(2n ** 63n))];
const NOT_INTEGERS = [
  '',
  ' 1',
  '1 ',
  '+1',
  '01',
  '-0',
  '1.0',
  '1e2',
  'x',
  '1\0',
  '0x1',
  String(2n ** 63n),
  `${MIN_INT64}0`,
];
const LARGE_INTEGERS = [
  MAX_INT64,
  MIN_INT64,
  String(2n ** 63n - 2n),
  String(2n ** 53n + 1n),
  '2147483648',
  '-2147483649',
];
const FLOATS =
  `0.1 0.2 -0.3 .5 5. 1e3 1E-3 3.0e+2 -0.0 1e-17 5e-18 -1e-30 1e20 123456789.123456789 1e308 1e4932 -1.1e4932 1e4933
  1e-4940 1e-5000 0e999999 1e0000001 inf -inf +Infinity infinit nan . e1 1e 1,5 0x10 -0X1.8p1 0x.8 0x 0x1p 0x1p99999`.split(
    /\s+/,
  );
const TEXTS = ['', 'v', 'hello world', '\0', '\xff\xfe\r\n', '3:abc,', 'x'.repeat(100)];
export const PATTERNS = [
  '*',
  '',
  '?',
  'a',
  'A*',
  '[a-b]',
  '[^a]',
  '[b-a]*',
  '\\a',
  '*\xff*',
  '[',
  '[a',
  '[]',
  '[^',
  '[a-]',
  'a\\',
  '**',
  'k?[\x80-\xff]*',
  '[\\]a]',
];
const WORDS = ['nx', 'xx', 'gt', 'get', 'ex', 'keepttl', 'persist', 'match', 'count', 'type', 'novalues', 'nope', ''];

/** Absolute expiries lie after this Unix time, and relative ones before it. */
export const ABSOLUTE_FROM_MS = Date.UTC(2200, 0);
/** Two relative expiries differ by a multiple of this, so that their order does not depend on when they were sent. */
export const TTL_STEP_MS = 1_000_000;

export class RandomCommands {
  readonly #random: SeededRandom;
  readonly #databases: readonly number[];
  readonly #ttlSteps: number[];
  /** The arguments of each command, by its name in the table. */
  readonly generators: Readonly<Record<string, () => Part>>;

  constructor(random: SeededRandom, databases: readonly number[]) {
    this.#random = random;
    this.#databases = databases;
    this.#ttlSteps = random.shuffle(Array.from({ length: 1_000 }, (_, i) => i + 1));
    const groups = {
      ...this.#connection(),
      ...this.#strings(),
      ...this.#keys(),
      ...this.#collections(),
      ...this.#lists(),
      ...this.#sortedSets(),
    };
    this.generators = Object.fromEntries(
      Object.entries(groups).flatMap(([names, generate]) => names.split(' ').map((name) => [name, generate])),
    );
  }

  command(name: string): Args {
    const random = this.#random;
    const flatten = (part: Part): string[] => (typeof part === 'string' ? [part] : part.flatMap(flatten));
    const words = name.split('|').map(this.#anyCase);
    const args = flatten(this.generators[name]!());
    // Only the end changes: a value in the place of a time or a database would make the results differ legitimately.
    // So would SPOP and SCAN without their counts.
    if (random.chance(0.04) && name !== 'spop' && name !== 'scan') args.splice(random.int(0, args.length));
    else if (random.chance(0.05)) args.push(this.#anyCase(random.pick(WORDS)));
    return [...words, ...args];
  }

  readonly key = (): string => this.#mostly(this.#random.pick(KEYS), ALL_KEYS.slice(0, -1));
  readonly #keyOf = (type: string): string => this.#mostly(this.#random.pick([type, type, `${type}2`]), KEYS);
  readonly #index = (): string => this.#mostly(String(this.#random.int(-3, 3)), [this.#integer()]);
  /** A large negative count would make Valkey send an endless reply. */
  readonly #pickCount = (): string => this.#mostly(String(this.#random.int(-3, 8)), [MAX_INT64, MIN_INT64, 'x']);
  readonly #field = (): string => this.#random.pick(['a', 'b', '1', '-2', '', '\xff\0']);
  readonly #anyCase = (word: string): string =>
    this.#random.pick([word, word.toUpperCase(), word.replace(/^./, (first) => first.toUpperCase())]);
  readonly #integer = (): string => this.#mostly(String(this.#random.int(-6, 12)), LARGE_INTEGERS, NOT_INTEGERS);
  readonly #float = (): string => (this.#random.chance(0.7) ? this.#random.pick(FLOATS) : this.#integer());
  readonly #value = (): string => this.#random.pick([this.#integer, this.#float, () => this.#random.pick(TEXTS)])();

  #mostly(usual: string, ...unusual: (readonly string[])[]): string {
    return this.#random.chance(0.75) ? usual : this.#random.pick(this.#random.pick(unusual));
  }

  #some(min: number, max: number, ...choices: (string | (() => Part))[]): Part {
    return Array.from({ length: this.#random.int(min, max) }, () => {
      const choice = this.#random.pick(choices);
      return typeof choice === 'string' ? this.#anyCase(choice) : choice();
    });
  }

  /** @param mayBeEndless allows times after the year 9999, which Quorate cannot tell apart */
  #time(unit: string, mayBeEndless = true): string {
    const [unitMs, isAbsolute] = [unit.startsWith('p') ? 1 : 1_000, unit.endsWith('at')];
    const timeMs = isAbsolute ? ABSOLUTE_FROM_MS + 250 * this.#random.int(0, 8) : this.#ttlSteps.pop()! * TTL_STEP_MS;
    const past = ['0', '-1', MIN_INT64, '-9223372036854776', ...(isAbsolute ? ['1', '1000000000'] : [])];
    const overflowing = unit === 'pxat' ? [] : unit === 'px' ? [MAX_INT64] : [MAX_INT64, '9223372036854776'];
    const endless = mayBeEndless ? ['9007199254740993'] : [];
    return this.#mostly(String(Math.floor(timeMs / unitMs)), past, [...overflowing, ...endless, 'x'], NOT_INTEGERS);
  }

  readonly #expiry = (): Part => {
    const unit = this.#random.pick(['ex', 'px', 'exat', 'pxat']);
    return [this.#anyCase(unit), this.#time(unit)];
  };

  /** Valkey's SCAN returns all of a few keys at once only with a large COUNT. */
  #scanOptions(...more: (string | (() => Part))[]): Part {
    const match = (): Part => [this.#anyCase('match'), this.#random.pick(PATTERNS)];
    const count = (): Part => [this.#anyCase('count'), this.#mostly('500', ['0', '-1'], NOT_INTEGERS)];
    return this.#some(0, 2, match, match, count, ...more);
  }

  #connection(): Record<string, () => Part> {
    const random = this.#random;
    const name = (): string => this.#mostly('name', TEXTS);
    return {
      'client|id client|getname time unwatch readonly readwrite': () => [],
      'ping echo': () => this.#some(0, 1, this.#value),
      select: () => this.#mostly(String(random.pick(this.#databases)), ['16', '-1'], LARGE_INTEGERS, NOT_INTEGERS),
      'client|setname': name,
      'client|setinfo': () => [this.#anyCase(this.#mostly('lib-name', ['lib-ver', 'nope'])), name()],
      'config|get': () => this.#some(1, 2, 'databases', 'maxmemory', 'maxmemory-polic?', 'nope'),
      'config|set': () => [this.#anyCase('notify-keyspace-events'), random.pick(['', 'KEA', 'Ex', '?'])],
      publish: () => [this.key(), this.#value()],
      'command|getkeys': () => this.command(random.pick(['get', 'mset', 'rename', 'del', 'ping'])),
    };
  }

  #strings(): Record<string, () => Part> {
    const [key, value] = [this.key, this.#value];
    const offset = (): string =>
      this.#mostly(String(this.#random.int(0, 12)), ['-1', MIN_INT64, MAX_INT64, '536870912'], NOT_INTEGERS);
    return {
      'get getdel incr decr strlen': key,
      set: () => [key(), value(), this.#some(0, 3, 'nx', 'xx', 'get', 'keepttl', this.#expiry, this.#expiry)],
      'setnx getset append': () => [key(), value()],
      setex: () => [key(), this.#time('ex'), value()],
      psetex: () => [key(), this.#time('px'), value()],
      getex: () => [key(), this.#some(0, 2, 'persist', this.#expiry, this.#expiry)],
      mget: () => this.#some(1, 4, key),
      'mset msetnx': () => this.#some(1, 3, () => [key(), value()]),
      'incrby decrby': () => [key(), this.#integer()],
      incrbyfloat: () => [key(), this.#float()],
      getrange: () => [key(), this.#integer(), this.#integer()],
      setrange: () => [key(), offset(), value()],
    };
  }

  #keys(): Record<string, () => Part> {
    const type = (): Part => ['type', this.#some(1, 1, 'string', 'hash', 'set', 'list', 'zset', 'nope')];
    const expiring = (unit: string) => () => [
      this.key(),
      this.#time(unit, false),
      this.#some(0, 2, 'nx', 'xx', 'gt', 'lt'),
    ];
    return {
      'del unlink exists touch': () => this.#some(1, 3, this.key),
      'memory|usage': () => [this.key(), this.#some(0, 1, () => ['samples', this.#integer()])],
      'type ttl pttl expiretime pexpiretime persist': this.key,
      'rename renamenx': () => [this.key(), this.key()],
      scan: () => [this.#mostly('0', ['-1', 'x', '']), 'count', '500', this.#scanOptions(type, 'novalues')],
      keys: () => this.#random.pick(PATTERNS),
      dbsize: () => [],
      flushdb: () => this.#some(0, 1, 'sync', 'async', 'nope'),
      expire: expiring('ex'),
      pexpire: expiring('px'),
      expireat: expiring('exat'),
      pexpireat: expiring('pxat'),
    };
  }

  #collections(): Record<string, () => Part> {
    const field = this.#field;
    // With keys of their own, collections live long enough to grow.
    const [hash, set] = [() => this.#mostly('hash', KEYS), () => this.#keyOf('set')];
    const cursor = (): string =>
      this.#mostly('0', ['7', '-1', String(2n ** 64n - 1n), String(2n ** 64n)], NOT_INTEGERS);
    return {
      'hset hmset': () => [hash(), this.#some(1, 3, () => [field(), this.#value()])],
      hsetnx: () => [hash(), field(), this.#value()],
      'hget hexists hstrlen': () => [hash(), field()],
      'hmget hdel': () => [hash(), this.#some(1, 3, field)],
      'hgetall hlen hkeys hvals': hash,
      hincrby: () => [hash(), field(), this.#integer()],
      hincrbyfloat: () => [hash(), field(), this.#float()],
      hscan: () => [hash(), cursor(), this.#scanOptions('novalues', 'noscores')],
      'sadd srem smismember': () => [set(), this.#some(1, 3, field)],
      'smembers scard': set,
      sismember: () => [set(), field()],
      sscan: () => [set(), cursor(), this.#scanOptions('novalues')],
      zscan: () => [this.#keyOf('zset'), cursor(), this.#scanOptions('novalues', 'noscores')],
      smove: () => [set(), set(), field()],
      // Only these counts leave the same members on both servers.
      spop: () => [set(), this.#random.pick(['0', '100', '-1', 'x'])],
      srandmember: () => [set(), this.#some(0, 1, this.#pickCount)],
      hrandfield: () => [hash(), this.#some(0, 1, () => [this.#pickCount(), this.#some(0, 1, 'withvalues')])],
      'sunion sinter sdiff sunionstore sinterstore sdiffstore': () => this.#some(1, 4, set),
      sintercard: () => [this.#counted(set), this.#some(0, 1, () => ['limit', this.#index()])],
    };
  }

  /** Returns a number of keys, and those keys. */
  #counted(key: () => string, count = this.#random.int(1, 3)): Part {
    return [
      this.#random.chance(0.9) ? String(count) : this.#random.pick(['0', '-1', 'x', '99']),
      this.#some(count, count, key),
    ];
  }

  #lists(): Record<string, () => Part> {
    const [list, element, index] = [() => this.#keyOf('list'), this.#field, this.#index];
    const end = (): string => this.#anyCase(this.#mostly(this.#random.pick(['left', 'right']), ['left', 'up']));
    return {
      'lpush rpush lpushx rpushx': () => [list(), this.#some(1, 6, element)],
      'lpop rpop': () => [list(), this.#some(0, 1, index)],
      llen: list,
      lindex: () => [list(), index()],
      'lrange ltrim': () => [list(), index(), index()],
      lrem: () => [list(), index(), element()],
      // Valkey 9.1 cuts the index to 32 bits, and so sets an element for one that is out of range.
      lset: () => [list(), index().slice(0, 9), element()],
      linsert: () => [list(), this.#some(1, 1, 'before', 'after', 'nope'), element(), element()],
      lpos: () => [list(), element(), this.#some(0, 2, () => [this.#some(1, 1, 'rank', 'count', 'maxlen'), index()])],
      lmove: () => [list(), list(), end(), end()],
      rpoplpush: () => [list(), list()],
      lmpop: () => [this.#counted(list), end(), this.#some(0, 1, () => ['count', index()])],
    };
  }

  /** A range by name is defined only if all scores are equal, so such ranges use the key `lex`. */
  #sortedSets(): Record<string, () => Part> {
    const random = this.#random;
    const [zset, member, index] = [() => this.#keyOf('zset'), this.#field, this.#index];
    const score = (): string => this.#mostly(String(random.int(-4, 6) / 2), ['-inf', '+inf'], [this.#float()]);
    const ranks = (): Part => [zset(), index(), index()];
    const scores = (): Part => [zset(), this.#some(2, 2, score, () => `(${score()}`, '-inf', '+inf')];
    const names = (): Part => [
      'lex',
      this.#some(2, 2, '-', '+', () => random.pick(['[', '(', '[', '(', '']) + member()),
    ];
    const options = (): Part => this.#some(0, 2, 'withscores', () => ['limit', index(), index()]);
    const range = (): Part => [
      this.#some(
        1,
        1,
        ranks,
        () => [scores(), 'byscore'],
        () => [names(), 'bylex'],
      ),
      this.#some(0, 1, 'rev'),
      options(),
    ];
    const inputs = (count = random.int(1, 3)): Part => {
      const weights = (): Part => ['weights', this.#some(count, count, score)];
      const aggregate = (): Part => ['aggregate', this.#some(1, 1, 'sum', 'min', 'max', 'nope')];
      const input = (): string => this.#keyOf(random.pick(['zset', 'zset', 'set']));
      return [this.#counted(input, count), this.#some(0, 2, 'withscores', weights, aggregate)];
    };
    return {
      zadd: () => [
        zset(),
        this.#some(0, 2, 'nx', 'xx', 'gt', 'lt', 'ch', 'incr'),
        this.#some(1, 3, () => [score(), member()]),
      ],
      zincrby: () => [zset(), score(), member()],
      'zrem zmscore': () => [zset(), this.#some(1, 3, member)],
      zcard: zset,
      zscore: () => [zset(), member()],
      'zrank zrevrank': () => [zset(), member(), this.#some(0, 1, 'withscore')],
      zremrangebyrank: ranks,
      'zcount zremrangebyscore': scores,
      'zlexcount zremrangebylex': names,
      zrange: range,
      zrangestore: () => [zset(), range()],
      zrevrange: () => [ranks(), options()],
      'zrangebyscore zrevrangebyscore': () => [scores(), options()],
      'zrangebylex zrevrangebylex': () => [names(), options()],
      'zpopmin zpopmax': () => [zset(), this.#some(0, 1, index)],
      zmpop: () => [this.#counted(zset), this.#some(1, 1, 'min', 'max'), this.#some(0, 1, () => ['count', index()])],
      zrandmember: () => [zset(), this.#some(0, 1, () => [this.#pickCount(), this.#some(0, 1, 'withscores')])],
      'zunion zinter zdiff': inputs,
      'zunionstore zinterstore zdiffstore': () => [zset(), inputs()],
      zintercard: () => [this.#counted(zset), this.#some(0, 1, () => ['limit', index()])],
    };
  }

  /** Returns commands that fill the collections, because most of their commands remove members or need some. */
  fill(): Args[] {
    const members = (): string[] => Array.from({ length: 5 }, this.#field);
    const scored = (max: number): string[] => members().flatMap((member) => [String(this.#random.int(0, max)), member]);
    return ['', '2'].flatMap((suffix) => [
      ['sadd', `set${suffix}`, ...members()],
      ['rpush', `list${suffix}`, ...members()],
      ['zadd', `zset${suffix}`, ...scored(3)],
      ['zadd', 'lex', ...scored(0)],
    ]);
  }
}
