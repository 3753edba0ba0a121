/** Sends every command and every Lua function extreme arguments. No node may stop, and no leader may change. */
import { readFileSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { encodeCommand, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { COMMANDS, findCommand } from '../../../src/kv/redis/commands/table.ts';
import { LIBRARY } from '../../../src/kv/redis/scripts/lua-library.ts';
import { LocalCluster, until } from '../support/local-cluster.ts';
import { blockOf, type Call, extremeCalls, FIXTURES, times } from './extreme-commands.ts';

/** The size of the generated requests. Trying the full size with every command would take half an hour. */
const SAMPLE_BYTES = 262_144;
const CONNECTIONS = 16;

const cluster = await LocalCluster.start({ redis: true, shards: 3 });
const admin = new QuorateClient({ endpoints: cluster.endpoints });
afterAll(async () => {
  await admin.close();
  await cluster.close();
});

const terms = async () => (await admin.admin.cluster()).shards.map(({ term }) => term);
const stored = new Map<string, { value: Buffer; contentType: string }>();
let termsBefore: unknown[];
/** A node that leads a shard. */
let url: string;

/** Sends the calls on a new connection, and returns the end of the replies. Parsing them would take longer than the node. */
async function send(calls: readonly Call[], to = url): Promise<string> {
  const { socket, closed } = await RespClient.connect(to);
  let tail = '';
  socket.removeAllListeners('data').on('data', (chunk: Buffer) => {
    tail = (tail + chunk.subarray(-200).toString('latin1')).slice(-200);
  });
  socket.write([...calls, ['quit']].map(encodeCommand).join(''), 'latin1');
  await closed;
  return tail.slice(0, -'+OK\r\n'.length);
}

async function restoreKeysOf(calls: readonly Call[]): Promise<void> {
  for (const [key, { value, contentType }] of stored)
    if (calls.some((call) => call.includes(key))) await admin.put(`redis/0/${key}`, value, { contentType });
}

beforeAll(async () => {
  for (const [key, call] of FIXTURES) {
    await send([call], cluster.nodes[0]!.redis);
    stored.set(key, (await admin.get(`redis/0/${key}`))!);
  }
  await until('the leaders to be balanced', 120_000, async () => {
    return new Set((await admin.admin.cluster()).shards.map(({ leader }) => leader ?? 'n1')).size === 3;
  });
  url = cluster.nodes[0]!.redis!;
  termsBefore = await terms();
});

afterEach(async () => {
  for (const { redis, logFile } of cluster.nodes) {
    expect(await send([['ping']], redis)).toBe('+PONG\r\n');
    expect(readFileSync(logFile, 'utf8').match(/.*(request|thread) failed.*/)?.[0]).toBeUndefined();
  }
  const expected = termsBefore;
  termsBefore = await terms();
  expect(termsBefore).toEqual(expected);
});

describe('known inputs', () => {
  it('a host call from a script', async () => {
    expect(await send([['eval', "return #rawget(_G,'redis').pcall('f','500000000d 1')", '0']])).toBe(':0\r\n');
  });

  it('random picks of long fields', async () => {
    expect(await send([['hrandfield', 'hash:long', '-500000', 'withvalues']])).toContain('-ERR too much work');
  });

  it('a block of floats that are out of range', async () => {
    const calls = times(20_000, () => ['incrbyfloat', 'k', '1e10000']);
    expect(await send([['multi'], ...calls, ['exec']])).toContain('-ERR too much work');
  });

  it('a long block, which takes effect once', async () => {
    const block = blockOf(['incr', 'counter']);
    expect(await send([...block, ['get', 'counter']])).toMatch(new RegExp(`\\$6\r\n${block.length - 2}\r\n$`));
  });

  it.each<Call>([
    ['select', '99'],
    ['hgetall', 'hash:one'],
    ['lpush', 'list:many', ...times(65, () => '')],
    ['sunionstore', 'destination', 'set:long'],
    ['zrangestore', 'destination', 'sorted-set:long', '0', '-1'],
    ['config', 'get', ...times(64, () => '[]'.repeat(512))],
    ['publish', 'channel', ''],
    ['eval', 'return 1', '0'],
  ])('the largest block of %s', async (...call) => {
    expect(await send(blockOf(call))).not.toBe('');
    await restoreKeysOf([call]);
  });

  it.each(['zadd', 'zinter', 'mget', 'subscribe', 'psubscribe', 'unsubscribe', 'script exists', 'pubsub numsub'])(
    'the largest calls of %s',
    async (name) => {
      const calls = extremeCalls(findCommand([...name.split(' '), '', '', '']));
      for (const call of calls) expect(await send([call])).not.toBe('');
      await restoreKeysOf(calls);
    },
  );

  it('short requests for long replies on many connections', async () => {
    await Promise.all(times(100, () => send([['srandmember', 'set:one', '-250000']])));
  });

  it('many searches of the channels of another node', async () => {
    const subscriber = await RespClient.connect(url);
    onTestFinished(() => subscriber.close());
    await subscriber.call('subscribe', ...times(30_000, (i) => String(i).padStart(40)));
    await Promise.all(times(200, () => send([['pubsub', 'channels']], cluster.nodes[1]!.redis)));
  });

  it('a large message for many subscribers that do not read', async () => {
    for (let i = 0; i < 500; i++) {
      const subscriber = await RespClient.connect(url);
      onTestFinished(() => subscriber.close());
      await subscriber.pipeline(times(8, (stars) => ['psubscribe', `news*${'*'.repeat(stars)}`]));
      subscriber.socket.pause();
    }
    await send([['publish', 'news', 'x'.repeat(1_000_000)]]);
  });

  it.each([
    "return {err = ('\\n'):rep(6e6)}",
    'local t = {} t.map = {t} return t',
    'local t = {} for i = 1, 2e5 do t[i] = {} end return t',
    "return loadstring(('('):rep(8e6))",
    "return loadstring(('a:format'):rep(1e6))",
    "local s = ('k'):rep(1000) for i = 1, 1e9 do redis.pcall('expire', i .. s, 'x') end",
    "for i = 1, 1e9 do redis.pcall('srandmember', 'set:one', -250000) end",
    "setmetatable(rawget(_G, 'ARGV'), {__index = error}) rawget(_G, 'ARGV').redis = nil",
  ])('the script %s', async (source) => {
    expect(await send([['eval', source, '0']])).not.toBe('');
  });
});

it.each(COMMANDS.filter(({ name }) => name !== 'quit'))('the command $name', async (command) => {
  const calls = extremeCalls(command, SAMPLE_BYTES);
  const writes = command.access === 'readwrite';
  for (const call of calls) {
    for (const pipeline of [[call], blockOf(call, SAMPLE_BYTES)]) {
      expect(await send(pipeline)).not.toBe('');
      if (writes) await restoreKeysOf([call]);
    }
  }
  await Promise.all(times(CONNECTIONS, (i) => send([calls[i % calls.length]!])));
  if (writes) await restoreKeysOf(calls);
  if (command.isDatabaseWide) await restoreKeysOf([...FIXTURES.values()]);
});

const LIST_FUNCTIONS = `local names = {}
for name, value in pairs(_G) do
  if type(value) == 'function' then names[#names + 1] = name end
  for field, member in pairs(type(value) == 'table' and value ~= _G and value or {}) do
    if type(member) == 'function' then names[#names + 1] = name .. '.' .. field end
  end
end
return names`;
const LUA_ARGUMENTS = [
  '2^31 - 1, -2^31, 0/0',
  "'f', '500000000d 1'",
  "'r', ('*:'):rep(1e5)",
  "'%9999d%500000000d', 2^53, 2^63",
  "'c2000000000', 2^30, 2^30",
  "('['):rep(1e6), ('(.-)'):rep(30), ('%0'):rep(1e4)",
  "('\\221\\127'):rep(1e5), 1, -1",
  'cycle, cycle, cycle',
  '{[2^30] = 1}, -2^31, 2^31 - 1',
  "('1'):rep(7900):byte(1, -1)",
];

const lister = await RespClient.connect(cluster.nodes[0]!.redis!);
const natives = (await lister.call('eval', LIST_FUNCTIONS, 0)) as string[];
lister.close();

it.each([...new Set([...natives, ...LIBRARY.keys()])].sort())('the Lua function %s', async (name) => {
  // The runtime replaces some of the engine's functions, and a script can reach both versions.
  const native = name.replace(/^\w+/, "rawget(_G, '$&')");
  const calls = LUA_ARGUMENTS.map((args) => [
    'eval',
    `local cycle = {} cycle[1] = cycle return {{pcall(${name}, ${args})}, {pcall(${native}, ${args})}}`,
    '0',
  ]);
  for (const call of calls) expect(await send([call])).not.toBe('');
  expect(await send([['multi'], ...calls, ['exec']])).not.toBe('');
  await Promise.all(times(CONNECTIONS, (i) => send([calls[i % calls.length]!])));
});
