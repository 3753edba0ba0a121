/**
 * Runs in a pod and writes through the Service on plain HTTP and Redis connections, without ever resending a request.
 * Some writes are transactions that also increment counters on several shards, which must therefore stay equal.
 * Reads one command per line from stdin, and answers each with a line of JSON.
 *
 * The image's Node.js runs this file as it is, so it may import only built-in modules.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'node:tls';

/** What the clients saw during one step. */
export interface Tally {
  httpWrites: number;
  redisWrites: number;
  /** How many of these writes were transactions. */
  transactions: number;
  /** Failed HTTP requests; Redis error replies, timeouts and failures to connect. */
  failures: string[];
  /** Redis commands whose connection was closed before a reply. The protocol cannot announce a close. */
  unanswered: number;
  slowestMs: number;
}

export interface Audit {
  acknowledged: number;
  lost: string[];
  /** The keys of unanswered Redis commands that took effect. */
  appliedWithoutReply: string[];
  /** Evidence that a transaction was applied in part or twice, or was not isolated. */
  violations: string[];
}

const CONNECTIONS_PER_PROTOCOL = 12;
/** Longer than any time limit of the server. */
const TIMEOUT_MS = 20_000;
/** The mean pause between two writes of a connection. */
const PAUSE_MS = 150;
/** Both protocols write into Redis database 0, so that one list finds all keys. */
const PREFIX = 'redis/0/';
const WRITES_PER_TRANSACTION = 10;
const COUNTERS = ['apples', 'pears', 'plums', 'figs'];

const service = new URL(process.env.QUORATE_ENDPOINTS!);
const ca = readFileSync(process.env.QUORATE_CA!);
const token = readFileSync(process.env.QUORATE_TOKEN_FILE!, 'utf8').trim();

const acknowledged: string[] = [];
const unanswered: string[] = [];
const violations: string[] = [];
let nextKey = 0;
const isTransaction = (key: string): boolean => key.endsWith('-txn');
const valueFor = (key: string): string => key.padEnd(100, '.');

/** Records a violation unless there is a value for each counter, and all of them equal `expected`. */
function checkCounters(reader: string, values: readonly number[], expected = values[0]): void {
  if (values.length !== COUNTERS.length || values.some((value) => value !== expected))
    violations.push(`${reader} found the counters at ${values.join(', ')} instead of all at ${expected}`);
}

/** Rejects unless the status is 2xx. */
async function send(agent: Agent, method: string, path: string, body?: string): Promise<string> {
  const options = { agent, method, headers: { authorization: `Bearer ${token}` }, timeout: TIMEOUT_MS };
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const sent = request(new URL(path, service), options, resolve).on('error', reject);
    sent.on('timeout', () => sent.destroy(new Error('timed out'))).end(body);
  });
  const content = await text(response);
  if (response.statusCode! >= 300) throw new Error(`${response.statusCode} ${content}`);
  return content;
}

interface Client {
  /** Returns false if a Redis connection was closed before the reply. Rejects on any other failure. */
  write(key: string): Promise<boolean>;
  /** Like `write`, in one transaction with an increment of each counter. */
  transact(key: string): Promise<boolean>;
  close(): void;
}

function httpClient(): Client {
  const agent = new Agent({ ca, keepAlive: true, maxSockets: 1 });
  return {
    write: (key) => send(agent, 'PUT', `/v1/kv/${PREFIX}${key}`, valueFor(key)).then(() => true),
    async transact(key) {
      const success = [
        { op: 'put', key: PREFIX + key, value: valueFor(key) },
        ...COUNTERS.map((counter) => ({ op: 'incr', key: PREFIX + counter, by: 1 })),
      ];
      const { results } = JSON.parse(await send(agent, 'POST', '/v1/txn', JSON.stringify({ success })));
      const counts = results.slice(1).map(({ value }: { value: string }) => Number(value));
      checkCounters(key, counts);
      return true;
    },
    close: () => agent.destroy(),
  };
}

const encodeCommand = (words: readonly string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`;

async function connectToRedis() {
  const socket = connect({ host: service.hostname, port: 7201, ca, timeout: TIMEOUT_MS });
  socket.on('timeout', () => socket.destroy(new Error('timed out')));
  await once(socket, 'secureConnect');
  const replies = createInterface({ input: socket })[Symbol.asyncIterator]();
  /** Sends commands together, and returns `lineCount` lines of replies, or null if the connection is closed first. */
  const exchange = async (commands: readonly string[][], lineCount: number): Promise<string[] | null> => {
    socket.write(commands.map(encodeCommand).join(''));
    const lines: string[] = [];
    while (lines.length < lineCount) {
      const { done, value } = await replies.next().catch((error: NodeJS.ErrnoException) => {
        if (error.code === 'ECONNRESET' || error.code === 'EPIPE') return { done: true, value: '' };
        throw error;
      });
      if (done) return null;
      if (!/^(\+OK|\+QUEUED|[*:]\d+)$/.test(value)) {
        // The next exchange would take the remaining replies for its own.
        if (commands.length > 1) socket.destroy();
        throw new Error(value);
      }
      lines.push(value);
    }
    return lines;
  };
  // The iterator reports errors. This listener keeps one that follows the iterator's end from ending the process.
  socket.on('error', () => {});
  return { socket, exchange };
}

function redisClient(): Client {
  let connection: Awaited<ReturnType<typeof connectToRedis>> | undefined;
  const exchange = async (commands: readonly string[][], lineCount: number): Promise<string[] | null> => {
    if (!connection?.socket.readable) {
      connection = await connectToRedis();
      if ((await connection.exchange([['AUTH', token]], 1)) === null) return null;
    }
    return connection.exchange(commands, lineCount);
  };
  return {
    write: async (key) => (await exchange([['SET', key, valueFor(key)]], 1)) !== null,
    async transact(key) {
      const queued = [['SET', key, valueFor(key)], ...COUNTERS.map((counter) => ['INCR', counter])];
      // Each queued command gets two lines: QUEUED, and its result in the reply to EXEC.
      const lines = await exchange([['MULTI'], ...queued, ['EXEC']], 2 + 2 * queued.length);
      if (lines === null) return false;
      const counts = lines.slice(-COUNTERS.length).map((line) => Number(line.slice(1)));
      checkCounters(key, counts);
      return true;
    },
    close: () => connection?.socket.destroy(),
  };
}

/** Opens new connections, which the Service spreads over the current pods. Returns a function that ends the writing. */
function startWriting(): () => Promise<Tally> {
  const tally: Tally = { httpWrites: 0, redisWrites: 0, transactions: 0, failures: [], unanswered: 0, slowestMs: 0 };
  let stopped = false;
  const run = async (protocol: 'http' | 'redis', client: Client): Promise<void> => {
    while (!stopped) {
      const number = nextKey++;
      const key = `${protocol}-${number}${number % WRITES_PER_TRANSACTION === 0 ? '-txn' : ''}`;
      const startMs = performance.now();
      try {
        if (await (isTransaction(key) ? client.transact(key) : client.write(key))) {
          acknowledged.push(key);
          tally[`${protocol}Writes`]++;
          if (isTransaction(key)) tally.transactions++;
        } else {
          unanswered.push(key);
          tally.unanswered++;
        }
      } catch (error) {
        tally.failures.push(`${new Date().toISOString()} ${key}: ${(error as Error).message}`);
      }
      tally.slowestMs = Math.max(tally.slowestMs, Math.round(performance.now() - startMs));
      await sleep(2 * PAUSE_MS * Math.random());
    }
    client.close();
  };
  const loops = Array.from({ length: CONNECTIONS_PER_PROTOCOL }, () => [
    run('http', httpClient()),
    run('redis', redisClient()),
  ]);
  return async () => {
    stopped = true;
    await Promise.all(loops.flat());
    return tally;
  };
}

async function audit(): Promise<Audit> {
  const agent = new Agent({ ca, keepAlive: true });
  const stored = new Map<string, string>();
  const query = new URLSearchParams({ prefix: PREFIX, limit: '1000' });
  for (;;) {
    const { items, cursor } = JSON.parse(await send(agent, 'GET', `/v1/kv?${query}`));
    for (const { key, value, encoding } of items) {
      stored.set(key.slice(PREFIX.length), Buffer.from(value, encoding).toString());
    }
    if (cursor === undefined) break;
    query.set('cursor', cursor);
  }
  const counts = COUNTERS.map((counter) => Number(stored.get(counter) ?? 0));
  checkCounters('the audit', counts, [...stored.keys()].filter(isTransaction).length);
  const shards = new Set<string>();
  for (const counter of COUNTERS)
    shards.add(JSON.parse(await send(agent, 'GET', `/v1/cluster/locate?key=${PREFIX}${counter}`)).shard);
  if (shards.size < 2) throw new Error('the counters must be on several shards');
  agent.destroy();
  return {
    acknowledged: acknowledged.length,
    lost: acknowledged.filter((key) => stored.get(key) !== valueFor(key)),
    appliedWithoutReply: unanswered.splice(0).filter((key) => stored.has(key)),
    violations: violations.splice(0),
  };
}

let stopWriting: () => Promise<Tally>;
const commands = {
  start: async () => {
    stopWriting = startWriting();
    return null;
  },
  stop: () => stopWriting(),
  audit,
};
export type Commands = typeof commands;

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await commands[line as keyof Commands]()));
}
process.exit();
