/** Shows each check of the Redis history a violation. */
import { expect, it } from 'vitest';
import type { Resp } from '../../../src/kv/chaos/support/resp-client.ts';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';
import { ListShortener, UNEXPECTED } from '../../../src/kv/chaos/workloads/redis/calls.ts';
import { redisChecker } from '../../../src/kv/chaos/workloads/redis/checker.ts';
import { type Command, ELEMENT_BYTES } from '../../../src/kv/chaos/workloads/redis/pipelines.ts';
import { replay } from '../replay.ts';

const widen = (letters: string): string => letters.replace(/./g, (letter) => letter.padStart(ELEMENT_BYTES, '.'));

/** Parses `0 APPEND x a=1`: the database, the command and its reply. A letter stands for a whole element. */
function parseCommand(text: string): [Command, Resp] {
  const [request, reply = ''] = text.split('=');
  const [database, verb, ...rest] = request!.split(' ');
  const args = [verb, ...rest.map((arg, i) => (i === 1 ? widen(arg) : arg))] as unknown as Command['args'];
  const number = Number(reply) * (verb === 'APPEND' ? ELEMENT_BYTES : 1);
  return [{ database: Number(database), args }, verb === 'GET' ? widen(reply) || null : number];
}

/** Pipelines run one after another. `;` separates steps, `+` joins a block, `?` means unknown and `!` rejected. */
function callsOf(pipelines: readonly string[]): Call[] {
  const lists = new ListShortener();
  return pipelines.flatMap((texts, pipeline) =>
    texts.split('; ').map((text, index): Call => {
      const parsed = text.replace(/[?!]$/, '').split(' + ').map(parseCommand);
      const step = { commands: parsed.map(([command]) => command), isBlock: parsed.length > 1 };
      const callMs = 2 * pipeline + 1;
      const input = { kind: 'step', step, pipeline, index, hasWrites: true, sinceMs: callMs };
      const call = { name: `${pipeline}.${index}`, client: 'c', node: 'n1', callMs, returnMs: callMs + 1, input };
      if (/[?!]$/.test(text)) return { ...call, outcome: text.endsWith('?') ? 'unknown' : 'rejected' };
      return { ...call, outcome: 'committed', result: parsed.map((each) => lists.shorten(...each)) };
    }),
  );
}

const check = (calls: readonly Partial<Call>[]) => replay((env) => redisChecker({ ...env, lateMs: 0 }), calls);
const violationsOf = (pipelines: readonly string[]): string => check(callsOf(pipelines)).join('\n');

it.each([
  ['a pipeline in order', ['0 APPEND x a=1; 0 GET x=a; 1 GET x=; 0 INCR n=1']],
  ['unknown writes that apply late', ['0 APPEND x a?; 0 INCR n?; 0 APPEND x b=1', '0 GET x=ba; 0 INCR n=2']],
  ['a resend of a rejected write', ['0 APPEND x a!; 0 APPEND x a=1', '0 GET x=a']],
  ['a block after WATCH', ['0 WATCH x; 0 GET x=; 0 APPEND x a=1 + 0 INCR n=1']],
  ['a flush', ['2 SET p/register0 a; 3 SET p/register0 b; 2 FLUSHDB; 2 GET p/register0=; 3 GET p/register0=b']],
])('accepts %s', (_, pipelines) => expect(violationsOf(pipelines)).toBe(''));

it.each([
  ['a reordered pipeline', ['0 INCR n=2; 0 INCR n=1'], 'was sent before'],
  ['a stale read', ['0 APPEND x a=1', '0 GET x='], 'dependency cycle'],
  ['half of a block', ['0 APPEND x a + 0 APPEND y b?', '0 GET x=a + 0 GET y='], 'only in part'],
  ['a rejected append with an effect', ['0 APPEND x a!; 0 APPEND x b=2', '0 GET x=ab'], 'never committed'],
  ['a rejected increment with an effect', ['0 INCR n!', '0 INCR n=2'], 'more versions than writes'],
  ['a repeated append', ['0 APPEND x a?', '0 GET x=aa'], 'applied twice'],
  ['a list that was rewritten', ['0 APPEND x a?; 0 APPEND x b?', '0 GET x=ab', '0 GET x=bb'], 'also held'],
  ['a write to another database', ['1 APPEND x a?', '0 GET x=a'], 'never committed'],
  ['a flush of another database', ['0 APPEND x a=1; 2 FLUSHDB', '0 GET x='], 'dependency cycle'],
  ['a flush without an effect', ['2 SET p/register0 a; 2 FLUSHDB; 2 GET p/register0=a'], 'not linearizable'],
  ['an ignored WATCH', ['0 APPEND x a?', '0 WATCH x; 0 GET x=; 0 APPEND x b=2 + 0 INCR n=1', '0 GET x=ab'], 'cycle'],
])('reports %s', (_, pipelines, violation) => expect(violationsOf(pipelines)).toContain(violation));

it('logs only the new elements of a list', () => {
  const [, second] = callsOf(['0 GET x=ab', '0 GET x=abcd']);
  expect(second!.result).toEqual([{ length: 4 * ELEMENT_BYTES, tail: widen('cd') }]);
});

const get = callsOf(['0 GET x?'])[0]!;

it.each([
  ['also held', callsOf(['0 APPEND x a?; 0 APPEND x b?', '0 GET x=ab', '0 GET x=bb']), '1.0 2.0'],
  ['never committed', callsOf(['0 APPEND x a!; 0 APPEND x b=2', '0 GET x=ab']), '0.0 1.0'],
  ['not linearizable', callsOf(['2 SET r a; 2 DEL r; 2 GET r=a']), '0.0 0.1 0.2'],
  ['a SELECT failed', callsOf(['0 SELECT 1!']), '0.0'],
  [
    'applies a write twice',
    [...callsOf(['0 GET x!; 0 INCR n=1']), { client: 'c', input: { kind: 'event' } }],
    '0.0 0.1',
  ],
  ['late reply', [{ ...get, returnMs: 11_000 }], '0.0'],
  ['unexpected reply', [{ ...get, error: `${UNEXPECTED}[]` }], '0.0'],
])('gives the evidence for "%s"', (message, calls, evidence) => {
  expect(check(calls)[0]).toEqual([expect.stringContaining(message), evidence]);
});
