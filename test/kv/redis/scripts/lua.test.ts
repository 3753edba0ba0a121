import { readFileSync } from 'node:fs';
import { afterAll, describe, expect, it } from 'vitest';
import { parseReply } from '../../../../src/kv/chaos/support/resp-client.ts';
import { COMMANDS } from '../../../../src/kv/redis/commands/table.ts';
import { UNSUPPORTED } from '../../../../src/kv/redis/commands/unsupported.ts';
import { encodeReply } from '../../../../src/kv/redis/protocol/reply.ts';
import { decodeResult, formatInteger } from '../../../../src/kv/redis/scripts/lua-values.ts';
import { realThreads, ScriptNode } from './script-node.ts';

const node = new ScriptNode(realThreads);
afterAll(() => node.pool.close());

const evaluate = (source: string, token?: string) => node.connect(token)('EVAL', source, '1', 'k', 'a', '\0\xff');
const error = (text: string) => ({ error: expect.stringContaining(text) });

/** Scripts with the replies of Valkey 9.1 in RESP3, on an empty database and with the arguments of `evaluate`. */
const RECORDED: [string, unknown][] = readFileSync(new URL('./valkey-replies.jsonl', import.meta.url), 'utf8')
  .trimEnd()
  .split('\n')
  .map((line) =>
    JSON.parse(line, (_, value) => (/^-?\d+n$/.test(value) && value.slice ? BigInt(value.slice(0, -1)) : value)),
  );

it.each(RECORDED)('replies like Valkey to %j', async (source, expected) => {
  expect(parseReply(encodeReply(await evaluate(source), 3))![0]).toEqual(expected);
});

it('names the limit for commands that a script cannot call', async () => {
  expect(await evaluate("return redis.call('xadd', 'k', 1, 'a')")).toEqual(error('Quorate has no streams'));
  expect(await evaluate("return redis.call('keys', '*')")).toEqual(error('works on a whole database'));
});

it('names an unsupported command in a sentence that ends before the position in the script', async () => {
  for (const name of UNSUPPORTED.keys()) {
    const words = name.split('|');
    const reply = await evaluate(`return redis.call('${words.join("', '")}')`);
    const text = new RegExp(`'${words.join(' ')}' is not supported; .*\\. script: on @user_script:1\\.$`);
    expect(reply).toEqual({ error: expect.stringMatching(text) });
  }
});

it('knows every command that the node has', async () => {
  for (const { name, arity } of COMMANDS) {
    const args = name
      .split('|')
      .concat(Array(Math.abs(arity)).fill('1'))
      .slice(0, Math.abs(arity));
    const reply = await evaluate(`return redis.pcall('${args.join("', '")}')`);
    expect(reply, name).not.toEqual({ error: expect.stringMatching(/unknown (sub)?command/i) });
  }
  const rename = "redis.call('SET', 'k', 'v') redis.call('RENAME', 'k', 'other') return redis.call('GET', 'other')";
  expect(await evaluate(rename)).toBe('v');
});

it('passes thousands of numbers to a command', async () => {
  const source = "local t = {} for i = 1, 7990 do t[i] = i end return redis.call('sadd', 'numbers', unpack(t))";
  expect(await evaluate(source)).toBe(7990);
});

it('rejects writes and messages in EVAL_RO', async () => {
  for (const command of ['set', 'publish'])
    expect(await node.connect()('EVAL_RO', `redis.call('${command}', 'k', 1)`, '0')).toEqual(error('read-only'));
});

it('keeps the settings of one token from another', async () => {
  expect(await evaluate('cjson.encode_number_precision(2) return cjson.encode(1.2345)', 'b')).toBe('1.2');
  expect(await evaluate('return cjson.encode(1.2345)', 'c')).toBe('1.2345');
});

it('gives each run other random numbers, but the same in each of its rounds', async () => {
  const source = "local key = math.random(1e9) redis.call('get', key) return key";
  const [first, second] = [await evaluate(source), await evaluate(source)];
  expect([first, second]).toEqual([expect.any(Number), expect.any(Number)]);
  expect(first).not.toBe(second);
});

it("takes a call of the engine's own function for a command, and not for a request of the runtime", async () => {
  expect(await evaluate("return rawget(_G, 'redis').pcall('echo', 'a')")).toBe('a');
  for (const kind of 'cfhoplnresxk')
    expect(await evaluate(`return rawget(_G, 'redis').pcall('${kind}', '5d 1')`)).toEqual(error('Unknown command'));
  expect(await evaluate("return {rawget(_G, 'ARGV')[1]}")).toEqual([]);
});

it('rejects malformed output of the engine', async () => {
  expect(formatInteger('500000000d 1')).toBeNull();
  expect(await evaluate("return string.format('%9999d', 2^53)")).toEqual(error('invalid format'));
  for (const text of ['*:$-4:', '*:$NaN:', '*:'.repeat(600) + '.:'.repeat(600), `*:${'_:'.repeat(4_000)}.:`])
    expect(() => decodeResult(text, 2, 100_000)).toThrow('malformed');
});

it('cuts a cyclic result off', async () => {
  expect(encodeReply(await evaluate('local t = {} t[1] = t return t'), 2)).toMatch(/^(\*1\r\n)+-ERR reached lua stack/);
});

describe('limits', { tags: ['slow'] }, () => {
  const WRITE_1000 = "local t = {} for j = 1, 2000 do t[j] = i .. ':' .. j end pcall(redis.call, 'mset', unpack(t))";

  it('does not add up the replies to the calls of a script', async () => {
    const source = "redis.call('set', 'k', ('x'):rep(2e5)) for i = 1, 100 do redis.call('get', 'k') end return 1";
    expect(await evaluate(source)).toBe(1);
  });

  it.each([
    ['while true do pcall(function() while true do end end) end', 'the time limit is 1000 ms'],
    ["return ('a'):rep(40):find(('a*'):rep(40) .. 'b')", 'the time limit'],
    ["local s = 'x' while true do pcall(function() s = s .. s end) end", 'the memory limit'],
    ["return ('a'):rep(1e5):find(('a?'):rep(1e5))", 'C stack overflow'],
    ["local t = {('x'):rep(1e5)} t[2] = t t[3] = t return t", 'too much work'],
    ["local s = ('x'):rep(1e6) for i = 1, 20 do redis.pcall('publish', 'c', s) end", 'too much work'],
    [`for i = 0, 10 do ${WRITE_1000} end return 1`, 'too many keys'],
    [`for i = 0, math.huge do ${WRITE_1000} end`, 'too many keys'],
  ])('stops %j, and goes on serving', async (source, text) => {
    expect(await evaluate(source)).toEqual(error(text));
    expect(await evaluate('return 1')).toBe(1);
  });
});

it.each([
  ['cjson', ['decode', 'encode', 'null']],
  ['cmsgpack', ['pack', 'unpack']],
  ['struct', ['pack', 'size', 'unpack']],
  ['string', ['format', 'rep']],
])('iterates over %s, which stays read-only', async (library, names) => {
  for (const iterator of [`pairs(${library})`, `next, ${library}`]) {
    const source = `local t = {} for k, v in ${iterator} do assert(v == ${library}[k]) t[#t + 1] = k end return t`;
    expect(await evaluate(source)).toEqual(expect.arrayContaining(names));
  }
  expect(await evaluate(`local _, state = pairs(${library}) state.${names[0]} = 1`)).toEqual(error('readonly table'));
});

it.each(['local next = 1 next = 2', 'local function next() end next = 2', 'for next = 1, 1 do next = 2 end'])(
  'lets a script assign to its own variable in %j',
  async (source) => {
    expect(await evaluate(`local json = cjson ${source} for _, v in pairs({7}) do return v end`)).toBe(7);
  },
);
