/**
 * Sends the same seeded random commands to a real Valkey and to Quorate, and compares the replies and the final state.
 * `QUORATE_E2E_SEQUENCES` sets the number of sequences, and `QUORATE_E2E_SEED` the seed of the first.
 */
import { createHash } from 'node:crypto';
import { inspect, isDeepStrictEqual } from 'node:util';
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished } from 'vitest';
import { encodeCommand, type Resp, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import type { Command } from '../../../src/kv/redis/commands/definition.ts';
import { COMMANDS, findCommand } from '../../../src/kv/redis/commands/table.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { hasValkey, NEEDS_VALKEY, startValkey, type Valkey } from '../../support/valkey.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { ALL_KEYS, type Args, PATTERNS, RandomCommands } from './random-commands.ts';
import { LUA_LIBRARIES, RandomLua, scriptFor } from './random-lua.ts';
import { allOf, type Matcher, matcherOf, scriptMatcherOf } from './same-reply.ts';

const SEQUENCES = Number(process.env['QUORATE_E2E_SEQUENCES'] ?? 64);
const FIRST_SEED = Number(process.env['QUORATE_E2E_SEED'] ?? 0);
const ROUNDS = 60;
/** The calls of each Lua library, per sequence. */
const LUA_CALLS = 25;
const ROUND_KINDS = ['single', 'single', 'single', 'pipeline', 'pipeline', 'watch', 'session', 'cache'] as const;
/** So many sequences run at once, each in two databases of its own. */
const WORKERS = 8;

/** The commands that are not compared, with the reason. */
const EXEMPT: Readonly<Record<string, string>> = {
  info: 'describes the server',
  command: 'lists other commands; a test below compares the entries',
  'command|info': 'as COMMAND',
  'command|count': 'as COMMAND',
  'command|list': 'as COMMAND',
  'command|docs': 'as COMMAND',
  'client|help': 'lists other subcommands',
  'command|help': 'as CLIENT HELP',
  'config|help': 'as CLIENT HELP',
  subscribe: 'has a test of its own below, because it has several replies',
  unsubscribe: 'as SUBSCRIBE',
  psubscribe: 'as SUBSCRIBE',
  punsubscribe: 'as SUBSCRIBE',
  'pubsub|channels': 'is part of the test of SUBSCRIBE',
  'pubsub|numsub': 'as PUBSUB CHANNELS',
  'pubsub|numpat': 'as PUBSUB CHANNELS',
  'pubsub|help': 'as CLIENT HELP',
  'memory|help': 'as CLIENT HELP',
  'script|help': 'as CLIENT HELP',
  'script|kill': 'always fails, because no script keeps a node busy',
  flushall: 'would empty the databases of other sequences; it has a test of its own below',
  auth: 'takes a token instead of a password',
  quit: 'ends the sequence',
};

interface Request {
  readonly args: Args;
  readonly matches: Matcher;
}

const requestOf = (...args: string[]): Request => ({ args, matches: matcherOf(args) });
const show = (value: unknown): string =>
  inspect(value, { depth: null, compact: true, breakLength: Number.POSITIVE_INFINITY });
const luaString = (bytes: string): string =>
  `'${bytes.replace(/[^\w ]/g, (char) => `\\${String(char.charCodeAt(0)).padStart(3, '0')}`)}'`;
const isError = (reply: Resp): boolean => typeof reply === 'object' && reply !== null && '-' in reply;

let cluster: LocalCluster;
let valkey: Valkey;

beforeAll(async () => {
  if (!hasValkey()) return;
  // A small hash keeps the order of insertion in Valkey too.
  valkey = await startValkey(['--hash-max-listpack-value', '100000']);
  cluster = await LocalCluster.start({ redis: true });
});
afterAll(() => Promise.all([cluster?.close(), valkey?.close()]));
beforeEach(({ skip }) => skip(!hasValkey(), NEEDS_VALKEY));

/** A connection to each server. */
async function connectBoth(node: number): Promise<[ours: RespClient, valkeys: RespClient]> {
  return [await RespClient.connect(cluster.nodes[node % 3]!.redis!), await RespClient.connect(valkey.url)];
}

class Sequence {
  readonly #random: SeededRandom;
  readonly #commands: RandomCommands;
  readonly #databases: readonly number[];
  readonly #connections: RespClient[][] = [];
  readonly #history: string[] = [];
  readonly #seed: number;
  /** The commands that have had a reply other than an error. */
  readonly #succeeded: Set<string>;

  constructor(seed: number, succeeded: Set<string>) {
    this.#seed = seed;
    this.#succeeded = succeeded;
    this.#random = new SeededRandom(seed);
    this.#databases = [seed % WORKERS, (seed % WORKERS) + WORKERS];
    this.#commands = new RandomCommands(this.#random, this.#databases);
  }

  /** @throws Error at the first difference */
  async run(): Promise<void> {
    try {
      for (const database of this.#databases) {
        this.#connections.push(await connectBoth(this.#seed + database));
        await this.#send([requestOf('select', String(database)), requestOf('flushdb')], -1);
      }
      await this.#send([requestOf('select', String(this.#databases[0]))], 1);
      await this.#send([this.#hello(), ...(this.#seed % WORKERS === 0 ? [requestOf('script', 'flush')] : [])]);
      for (let round = 0; round < ROUNDS; round++) {
        if (round % 20 === 5) await this.#send(this.#commands.fill().map((args) => requestOf(...args)));
        await this.#round();
      }
      await this.#compareState();
    } finally {
      for (const connection of this.#connections.flat()) connection.close();
    }
  }

  async #round(): Promise<void> {
    const random = this.#random;
    const kind = random.pick(ROUND_KINDS);
    if (kind === 'single') return this.#send([this.#request()]);
    if (kind === 'pipeline')
      return this.#send(this.#several(1, 8, () => (random.chance(0.2) ? this.#block() : [this.#request()])));
    if (kind === 'cache')
      return this.#seed % WORKERS === 0 ? this.#send(this.#several(1, 6, () => [this.#cacheRequest()])) : undefined;
    if (kind === 'session') {
      const reset = [requestOf('reset'), requestOf('select', String(this.#databases[0]))];
      return this.#send(
        random.pick([
          [this.#hello()],
          reset,
          [requestOf('multi'), ...reset],
          [requestOf('exec')],
          [requestOf('exec', 'x')],
          [requestOf('discard')],
        ]),
      );
    }
    await this.#send([requestOf('watch', ...this.#several(1, 4, () => [random.pick(ALL_KEYS)]))]);
    // Only one command comes between, because WATCH does not notice a key that is created and deleted again.
    await this.#send([this.#command(() => true)], random.int(0, 1));
    await this.#send(this.#block());
  }

  #several<T>(min: number, max: number, generate: () => T[]): T[] {
    return Array.from({ length: this.#random.int(min, max) }, generate).flat();
  }

  #hello(): Request {
    const withoutServer = (reply: Resp): string =>
      show(reply).replace(/'server', .*?'proto'|'id', \d+|'modules'.*/g, '');
    const args = [
      'hello',
      this.#random.pick(['2', '3', '3', '4', 'x']),
      ...this.#random.pick([[], [], ['setname', 'n'], ['x']]),
    ];
    return { args, matches: (ours, valkeys) => withoutServer(ours) === withoutServer(valkeys) };
  }

  #request(isAllowed = (_command: Command) => true): Request {
    return this.#random.chance(0.2) ? this.#script() : this.#command(isAllowed);
  }

  #command(isAllowed: (command: Command) => boolean): Request {
    const { name } = this.#random.pick(
      COMMANDS.filter((command) => command.name in this.#commands.generators && isAllowed(command)),
    );
    return requestOf(...this.#commands.command(name));
  }

  /** Runs one or two commands in a script, which returns the last reply. */
  #script(): Request {
    const random = this.#random;
    const call = (args: Args): string => `redis.${random.pick(['call', 'pcall'])}(${args.map(luaString)})`;
    const inner = this.#several(1, 2, () => [this.#command(({ run }) => run !== undefined)]);
    const { args } = inner.pop()!;
    const matches = scriptMatcherOf(args);
    const lines = [random.pick(['', 'redis.setresp(3)']), ...inner.map((first) => call(first.args))];
    if (random.chance(0.5)) return { args: ['eval', [...lines, `return ${call(args)}`].join('\n'), '0'], matches };
    // The first argument of most commands is a key.
    const source = [...lines, `return redis.call('${args[0]}', KEYS[1], unpack(ARGV))`].join('\n');
    const keyCount = random.chance(0.9) && args.length > 1 ? '1' : random.pick(['-1', 'x', '99', '0']);
    return { args: ['eval', source, keyCount, ...args.slice(1)], matches };
  }

  /** The cache of scripts is shared, so only one worker uses it. */
  #cacheRequest(): Request {
    const random = this.#random;
    const source = random.pick(['return {KEYS, ARGV}', 'return 1.9', 'return redis.call("incr", KEYS[1])', 'return (']);
    const sha = createHash('sha1').update(source).digest('hex');
    const name = random.pick([sha, sha, sha, sha.toUpperCase(), 'x']);
    const commands = [
      ['script', 'load', source],
      [random.pick(['eval', 'eval_ro']), source, '1', 'a'],
      ['evalsha', name, random.pick(['0', '1', '2', '3']), 'a', 'b'],
      ['evalsha_ro', name, '1', 'a'],
      ['script', 'exists', name, 'x'],
      ['script', 'flush', ...random.pick([[], ['SYNC'], ['async'], ['x']])],
    ];
    return requestOf(...random.pick(commands));
  }

  #block(): Request[] {
    const random = this.#random;
    const flaws = [requestOf('multi'), requestOf('watch', 'a'), requestOf('nope', 'a')];
    const queued = this.#several(0, 5, () => [
      random.chance(0.02) ? random.pick(flaws) : this.#request(({ isDatabaseWide }) => !isDatabaseWide),
    ]);
    const exec = { args: ['exec'], matches: allOf(queued.map(({ matches }) => matches)) };
    return [requestOf('multi'), ...queued, random.chance(0.1) ? requestOf('discard') : exec];
  }

  async #compareState(): Promise<void> {
    for (const database of this.#databases) {
      const reads = ALL_KEYS.flatMap((key) => [
        ...['type', 'get', 'hgetall', 'smembers', 'pexpiretime'].map((name) => requestOf(name, key)),
        requestOf('lrange', key, '0', '-1'),
        requestOf('zrange', key, '0', '-1', 'withscores'),
      ]);
      await this.#send([requestOf('select', String(database)), requestOf('keys', '*'), ...reads], 1);
    }
  }

  /** Sends a pipeline to both servers. */
  async #send(requests: readonly Request[], connection = 0): Promise<void> {
    const commands = requests.map(({ args }) => args);
    const [ours, valkeys] = await Promise.all(
      this.#connections.at(connection)!.map((client) => client.pipeline(commands)),
    );
    for (const [i, { args, matches }] of requests.entries()) {
      this.#history.push(
        `${i === 0 ? `connection ${connection}:` : '  pipelined: '} ${show(args)} ${show(valkeys![i])}`,
      );
      if (!matches(ours![i]!, valkeys![i]!))
        throw new Error(
          `seed ${this.#seed}:\n${this.#history.slice(-6).join('\n')}\nbut Quorate replied ${show(ours![i])}`,
        );
      if (isError(ours![i]!) || isDeepStrictEqual(ours![i], { '+': 'QUEUED' })) continue;
      this.#succeeded.add(findCommand(args).name);
    }
  }
}

it('replies as Valkey does to random sequences of all commands', { timeout: 60_000 + 2_000 * SEQUENCES }, async () => {
  const succeeded = new Set<string>();
  const differences: string[] = [];
  const runWorker = async (_: unknown, worker: number): Promise<void> => {
    for (let seed = FIRST_SEED + worker; seed < FIRST_SEED + SEQUENCES && differences.length < 20; seed += WORKERS)
      await new Sequence(seed, succeeded).run().catch((error: Error) => differences.push(error.message));
  };
  await Promise.all(Array.from({ length: WORKERS }, runWorker));
  if (differences.length > 0) expect.fail(differences.join('\n\n'));
  const untested = COMMANDS.map(({ name }) => name).filter((name) => !succeeded.has(name));
  expect(untested.sort()).toEqual(Object.keys(EXEMPT).sort());
});

it.each(LUA_LIBRARIES)(
  "returns what Valkey does from random calls of Lua's %s library",
  { timeout: 60_000 + 1_000 * SEQUENCES },
  async (library) => {
    const clients = await connectBoth(0);
    onTestFinished(() => {
      for (const client of clients) client.close();
    });
    const differences: string[] = [];
    let errors = 0;
    for (let seed = FIRST_SEED; seed < FIRST_SEED + SEQUENCES; seed++) {
      const lua = new RandomLua(new SeededRandom(seed));
      const calls = Array.from({ length: LUA_CALLS }, () => lua[library]());
      const commands = calls.map((call) => ['eval', scriptFor(call), 0]);
      const [ours, valkeys] = await Promise.all(clients.map((client) => client.pipeline(commands)));
      errors += valkeys!.filter(isError).length;
      for (const [i, call] of calls.entries())
        if (!isDeepStrictEqual(ours![i], valkeys![i]))
          differences.push(`seed ${seed}: ${call}\n  Valkey:  ${show(valkeys![i])}\n  Quorate: ${show(ours![i])}`);
    }
    const shortest = differences.sort((a, b) => a.length - b.length).slice(0, 20);
    if (differences.length > 0) expect.fail(`${differences.length} differences:\n${shortest.join('\n')}`);
    expect(errors, 'most calls must be valid').toBeLessThan((SEQUENCES * LUA_CALLS) / 2);
  },
);

it.each(['2', '3'])(
  'sends a subscriber in RESP%s what Valkey does',
  { timeout: 60_000 + 500 * SEQUENCES },
  async (protocol) => {
    const random = new SeededRandom(`${FIRST_SEED} ${protocol}`);
    const [subscribers, publishers] = [await connectBoth(0), await connectBoth(1)];
    onTestFinished(() => {
      for (const client of [...subscribers, ...publishers]) client.close();
    });
    const some = (names: readonly string[]): string[] =>
      Array.from({ length: random.int(0, 3) }, () => random.pick(names));
    /** Returns everything up to the reply to a PING. The order in which subscriptions match or end is unspecified. */
    const receive = async (client: RespClient, args: Args): Promise<string[]> => {
      client.write(encodeCommand(args) + encodeCommand(['ping', 'the end']));
      const received: string[] = [];
      while (!received.at(-1)?.includes('the end')) received.push(show(await client.next()));
      const isUnordered = args.length === 1 || args[0] === 'ping';
      return isUnordered ? received.flatMap((frame) => frame.split(/(?=, \d+ \])/)).sort() : received;
    };
    await Promise.all(subscribers.map((client) => client.call('hello', protocol)));
    for (let round = 0; round < 4 * SEQUENCES; round++) {
      const args = random.pick([
        [random.pick(['subscribe', 'unsubscribe']), ...some(ALL_KEYS)],
        [random.pick(['psubscribe', 'punsubscribe']), ...some(PATTERNS)],
        random.pick([['get', 'none'], ['ping'], ['nope'], ['get']]),
      ]);
      const [ours, valkeys] = await Promise.all(subscribers.map((client) => receive(client, args)));
      expect(ours, show(args)).toEqual(valkeys);
      const census = [
        'pubsub',
        ...random.pick([['numpat'], ['numsub', ...some(ALL_KEYS)], ['channels'], ['channels', '?*']]),
      ];
      const [ourCensus, valkeysCensus] = await Promise.all(publishers.map((client) => client.call(...census)));
      expect(matcherOf(census)(ourCensus!, valkeysCensus!), show([census, ourCensus, valkeysCensus])).toBe(true);
      const publish = ['publish', random.pick(ALL_KEYS) || 'not empty', `message ${round}`];
      const [ourCount, valkeysCount] = await Promise.all(publishers.map((client) => client.call(...publish)));
      const [ourMessages, valkeysMessages] = await Promise.all(subscribers.map((client) => receive(client, ['ping'])));
      expect([ourCount, ourMessages], show(publish)).toEqual([valkeysCount, valkeysMessages]);
    }
  },
);

it('describes the arity and the keys of each command as Valkey does', async () => {
  const clients = await connectBoth(0);
  const names = COMMANDS.map(({ name }) => name);
  const [ours, valkeys] = await Promise.all(
    clients.map(async (client) => {
      const entries = (await client.call('command', 'info', ...names)) as Resp[][];
      client.close();
      return entries.map(([name, arity, , first, last, step]) => [name, arity, first, last, step].join(' '));
    }),
  );
  expect(ours).toEqual(valkeys);
});

it('replies as Valkey does to FLUSHALL', async () => {
  const flushes = ['flushall x', 'flushall sync async', 'flushall', 'flushall async', 'flushall SYNC'];
  const lines = flushes.flatMap((flush) => ['set k 1', 'select 15', 'sadd k 1', flush, 'dbsize', 'select 0', 'get k']);
  const commands = ['flushall', ...lines].map((line) => line.split(' '));
  const connections = await connectBoth(0);
  const [ours, valkeys] = await Promise.all(connections.map((connection) => connection.pipeline(commands)));
  for (const connection of connections) connection.close();
  expect(ours).toEqual(valkeys);
});
