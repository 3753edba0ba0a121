/** What a hostile client sends. attacker.ts opens the connections, in a process of its own. */
import { CursorCodec, endOfEntry } from '../../../src/kv/api/watch/watch-cursor.ts';
import { encodeCommand } from '../../../src/kv/chaos/support/resp-client.ts';

const MIB = 1_048_576;
/** The keys `big/0`, `big/1` and so on hold 1 MiB each. */
export const BIG_VALUES = 64;

interface Target {
  readonly token: string;
  readonly clusterId: string;
}

export interface Attack {
  /** Per node. */
  readonly connections: number;
  /** Whether a connection reads each response and then sends again, or never reads. Closed ones are reopened. */
  readonly reads: boolean;
  /** Attacks the listener for the Redis protocol. It must not read. */
  readonly isRedis?: true;
  /** Returns the bytes for the nth connection. */
  readonly send: (target: Target, n: number) => string | Buffer;
}

const head = (line: string, token?: string, more = ''): string =>
  `${line} HTTP/1.1\r\nHost: localhost\r\n${token ? `Authorization: Bearer ${token}\r\n` : ''}${more}\r\n`;
const withBody = (line: string, token: string, body: string): string =>
  head(line, token, `Content-Length: ${body.length}\r\n`) + body;
const bigKey = (n: number): string => `big/${n % BIG_VALUES}`;
const bigGets = (n: number) => [0, 1, 2].map((i) => ({ op: 'get', key: bigKey(3 * n + i) }));
const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i));
const commands = (token: string, ...all: string[][]): string => [['AUTH', token], ...all].map(encodeCommand).join('');
/** The key `big/set` of the first Redis database has this many members. */
export const BIG_SET_MEMBERS = 50_000;
const TINY_REQUESTS = 'GET / HTTP/1.1\r\n\r\n'.repeat(3_500);

function forgedCursor({ clusterId }: Target): string {
  const positions = times(5_000, (i) => [100 + i, endOfEntry(1)] as const);
  const codec = new CursorCodec(clusterId, { kind: 'prefix', bytes: Buffer.from('big/') });
  return codec.encode({ newestShard: 6_000, positions });
}

export const ATTACKS = {
  'initial states that are not read': {
    connections: 600,
    reads: false,
    send: ({ token }) => head('GET /v1/watch?prefix=big/&initial=true', token),
  },
  'Redis replies that are not read': {
    connections: 200,
    reads: false,
    isRedis: true,
    send: ({ token }, n) =>
      commands(
        token,
        ...times(
          100,
          () =>
            [
              ['GET', 'big/string'],
              ['SMEMBERS', 'big/set'],
              ['MGET', ...times(12, () => 'big/string')],
            ][n % 3]!,
        ),
      ),
  },
  'Redis blocks and commands that never end': {
    connections: 200,
    reads: false,
    isRedis: true,
    send: ({ token }, n) =>
      commands(token, ['MULTI'], ...times(1 + (n % 3), (i) => ['SET', bigKey(i), 'v'.repeat(MIB)])).slice(
        0,
        n % 2 ? -9 : undefined,
      ),
  },
  'Redis pipelines of large writes': {
    connections: 100,
    reads: false,
    isRedis: true,
    send: ({ token }, n) =>
      commands(
        token,
        ...times(5_000, (i) =>
          n % 2 ? ['SET', `big/${n}/${i}`, 'v'.repeat(500)] : ['SADD', 'big/set', `${n}-${i % 9}`],
        ),
      ),
  },
  'large lists': { connections: 200, reads: true, send: ({ token }) => head('GET /v1/kv?prefix=big/', token) },
  'large lists that are not read': {
    connections: 200,
    reads: false,
    send: ({ token }) => head('GET /v1/kv?prefix=big/', token).repeat(10),
  },
  'large values that are not read': {
    connections: 300,
    reads: false,
    send: ({ token }, n) => times(20, (i) => head(`GET /v1/kv/${bigKey(n + i)}`, token)).join(''),
  },
  'batches and transactions of large reads': {
    connections: 100,
    reads: true,
    send: ({ token }, n) =>
      n % 2 === 0
        ? withBody('POST /v1/batch', token, JSON.stringify({ ops: bigGets(n) }))
        : withBody('POST /v1/txn', token, JSON.stringify({ success: bigGets(n) })),
  },
  'transactions that compare large values': {
    connections: 100,
    reads: true,
    send: ({ token }) =>
      withBody(
        'POST /v1/txn',
        token,
        JSON.stringify({ compare: times(100, (i) => ({ key: bigKey(i), exists: true })) }),
      ),
  },
  'wide transactions that compare large values and write every key': {
    connections: 100,
    reads: true,
    send: ({ token }, n) =>
      withBody(
        'POST /v1/txn',
        token,
        JSON.stringify({
          compare: times(2_000, (i) => ({ key: bigKey(n % 2 === 0 ? i : 0), exists: true })),
          success: times(1_000 - BIG_VALUES, (i) => ({ op: 'put', key: `big/wide/${i}`, value: 'v' })),
        }),
      ),
  },
  'full batches of large reads': {
    connections: 100,
    reads: true,
    send: ({ token }) =>
      withBody('POST /v1/batch', token, JSON.stringify({ ops: times(1_000, (i) => ({ op: 'get', key: bigKey(i) })) })),
  },
  'large writes': {
    connections: 100,
    reads: true,
    send: ({ token }, n) => withBody(`PUT /v1/kv/big/junk/${n % 16}`, token, 'x'.repeat(MIB)),
  },
  'uploads that never end': {
    connections: 150,
    reads: false,
    send: ({ token }) => head('POST /v1/batch', token, `Content-Length: ${4 * MIB}\r\n`) + ' '.repeat(MIB),
  },
  'full batches of writes': {
    connections: 100,
    reads: true,
    send: ({ token }) =>
      withBody(
        'POST /v1/batch',
        token,
        JSON.stringify({ ops: times(1_000, (i) => ({ op: 'put', key: `big/small/${i}`, value: 'v' })) }),
      ),
  },
  'small writes on many connections': {
    connections: 300,
    reads: true,
    send: ({ token }, n) => withBody(`PUT /v1/kv/big/small/${n}`, token, 'v'),
  },
  'pipelining without a token': { connections: 200, reads: false, send: () => head('GET /ui/').repeat(3_500) },
  'pipelining behind a request with a token': {
    connections: 200,
    reads: false,
    send: ({ token }) => head('GET /v1/watch?key=big/none', token) + TINY_REQUESTS,
  },
  'unfinished headers without a token': {
    connections: 400,
    reads: false,
    send: () => `GET /livez HTTP/1.1\r\n${'ab:cd\r\n'.repeat(8_000)}`,
  },
  'one-byte chunks without a token': {
    connections: 100,
    reads: false,
    send: () => head('PUT /v1/kv/a', undefined, 'Transfer-Encoding: chunked\r\n') + '1\r\na\r\n'.repeat(500_000),
  },
  'cursors of invented shards': {
    connections: 20,
    reads: true,
    send: (target) => head(`GET /v1/watch?prefix=big/&cursor=${forgedCursor(target)}`, target.token),
  },
  'transactions with 420,000 unknown fields': {
    connections: 20,
    reads: true,
    send: ({ token }) => withBody('POST /v1/txn', token, `{${times(420_000, (i) => `"${i.toString(36)}":0`)}}`),
  },
} as const satisfies Record<string, Attack>;

export type AttackName = keyof typeof ATTACKS;

export interface AttackOrder extends Target {
  readonly name: AttackName;
  readonly endpoint: string;
  readonly ca: string;
}

/** The distinct statuses of the responses that the attacker has read. */
export type AttackReport = readonly string[];
