/** Shows each check of the Redis history a violation. */
import { expect, it } from 'vitest';
import { RedisHistory, type StepCall } from '../../../src/kv/chaos/client-workloads/redis/history.js';
import { type Command, ELEMENT_BYTES } from '../../../src/kv/chaos/client-workloads/redis/pipelines.js';
import type { Resp } from '../../../src/kv/chaos/support/resp-client.js';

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
function violationsOf(pipelines: readonly string[]): string {
  const violations: string[] = [];
  const history = new RedisHistory(['r'], (violation) => violations.push(violation));
  for (const [at, pipeline] of pipelines.entries()) {
    const calls = pipeline.split('; ').map((text, i): StepCall => {
      const parsed = text.replace(/[?!]$/, '').split(' + ').map(parseCommand);
      const step = { commands: parsed.map(([command]) => command), isBlock: parsed.length > 1 };
      const call = { name: `${at}.${i}`, callMs: 2 * at + 1, returnMs: 2 * at + 2, step };
      if (/[?!]$/.test(text)) return { ...call, outcome: text.endsWith('?') ? 'unknown' : 'rejected' };
      return { ...call, outcome: 'committed', result: parsed.map(([, reply]) => reply) };
    });
    history.record(calls);
  }
  history.check();
  return violations.join('\n');
}

it.each([
  ['a pipeline in order', ['0 APPEND x a=1; 0 GET x=a; 1 GET x=; 0 INCR n=1']],
  ['unknown writes that apply late', ['0 APPEND x a?; 0 INCR n?; 0 APPEND x b=1', '0 GET x=ba; 0 INCR n=2']],
  ['a resend of a rejected write', ['0 APPEND x a!; 0 APPEND x a=1', '0 GET x=a']],
  ['a block after WATCH', ['0 WATCH x; 0 GET x=; 0 APPEND x a=1 + 0 INCR n=1']],
  ['a flush', ['2 SET r a; 3 SET r b; 2 FLUSHDB; 2 GET r=; 3 GET r=b']],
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
  ['a flush without an effect', ['2 SET r a; 2 FLUSHDB; 2 GET r=a'], 'not linearizable'],
  ['an ignored WATCH', ['0 APPEND x a?', '0 WATCH x; 0 GET x=; 0 APPEND x b=2 + 0 INCR n=1', '0 GET x=ab'], 'cycle'],
])('reports %s', (_, pipelines, violation) => expect(violationsOf(pipelines)).toContain(violation));
