/** Generates extreme calls of every command from the command table and the syntax, so that new commands are covered. */
import type { Command } from '../../../src/kv/redis/commands/definition.ts';
import { SYNTAX } from '../../../src/kv/redis/commands/syntax.ts';
import { requestBytesMax } from '../../../src/kv/redis/keyspace/limits.ts';
import { replyBytes } from '../../../src/kv/redis/protocol/reply.ts';

export type Call = readonly string[];

const REQUEST_BYTES = requestBytesMax(1_048_576) - 65_536;

export const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i));
const short = (i: number): string => i.toString(36);
/** V8 gives all of these the same hash, and comparing two of them reads both to the end. */
const long = (i: number): string => String(i).padStart(17_000, 'a');

/** The commands that create the keys, by name: each type with one member, with few long ones, and with many short ones. */
export const FIXTURES: ReadonlyMap<string, Call> = new Map(
  Object.entries({ one: ['0'], long: times(60, long), many: times(80_000, short) })
    .flatMap(([shape, members]) => [
      ['set', `string:${shape}`, shape === 'many' ? '9'.repeat(4_900) : members.join('')],
      ['hset', `hash:${shape}`, ...members.flatMap((member) => [member, '1'])],
      ['sadd', `set:${shape}`, ...members],
      ['rpush', `list:${shape}`, ...members],
      ['zadd', `sorted-set:${shape}`, ...members.flatMap((member) => ['0.5', member])],
    ])
    .map((call) => [call[1]!, call]),
);

interface Extreme {
  readonly shape: 'one' | 'long' | 'many';
  readonly number: string;
  readonly text: (i: number) => string;
  /** How often a repeatable argument is given, as far as it fits. */
  readonly repeats: number;
  readonly hasOptions: boolean;
}

const EXTREMES: readonly Extreme[] = [
  { shape: 'one', number: '-250000', text: () => '[]'.repeat(512), repeats: 64, hasOptions: false },
  { shape: 'one', number: '1e10000', text: short, repeats: Infinity, hasOptions: true },
  { shape: 'one', number: '1048570', text: () => '', repeats: 1, hasOptions: true },
  { shape: 'one', number: '9223372036854775807', text: () => '\n'.repeat(1_000_000), repeats: 3, hasOptions: true },
  { shape: 'long', number: '-500000', text: () => `*${'a'.repeat(1_000)}b`, repeats: 1, hasOptions: true },
  { shape: 'long', number: '1', text: long, repeats: Infinity, hasOptions: true },
  { shape: 'many', number: '1', text: () => 'zzzz', repeats: 65, hasOptions: false },
  { shape: 'many', number: '500000', text: () => '?', repeats: 1, hasOptions: true },
];

const NUMBER = /count|amount|offset|index|seconds|limit|rank|length|weights|protover/;

function argumentOf({ name, family }: Command, word: string, extreme: Extreme, i: number): string {
  const [first, last] = /lex/.test(name) ? ['-', '+'] : /score|count/.test(name) ? ['-inf', 'inf'] : ['0', '-1'];
  if (/^[A-Z]|numkeys|destination|newkey/.test(word)) return word;
  if (/key|source/.test(word)) return `${FIXTURES.has(`${family}:one`) ? family : 'string'}:${extreme.shape}`;
  if (/start|min|stop|end|max/.test(word)) return /start|min/.test(word) === /revrangeby/.test(name) ? last : first;
  if (/cursor|score/.test(word)) return '0';
  return NUMBER.test(word) ? extreme.number : extreme.text(i);
}

function callOf(command: Command, extreme: Extreme, maxBytes: number): Call {
  const call = command.name.split('|');
  let roomBytes = maxBytes;
  const items = (SYNTAX.get(command.name) ?? '').matchAll(/(?:\[(.*?)\]|<(.*?)>|([\w-]+))(\.\.\.)?/g);
  for (const [, optional, required, word, isRepeatable] of items) {
    // Most other options exclude each other, or only reduce the work.
    if (/^[A-Z]/.test(optional ?? '') && !(extreme.hasOptions && /^(WITH|MATCH|COUNT|FILTER|EX )/.test(optional!)))
      continue;
    const words = (optional ?? required ?? word!).split('|')[0]!.split(' ');
    const start = call.length;
    for (let i = 0; isRepeatable ? i < extreme.repeats && roomBytes > 0 : i === 0; i++) {
      const args = words.map((each) => argumentOf(command, each, extreme, i));
      roomBytes -= replyBytes(args) - replyBytes([]);
      call.push(...args);
    }
    if (call[start - 1] === 'numkeys') call[start - 1] = String(call.length - start);
  }
  return call;
}

export const extremeCalls = (command: Command, maxBytes = REQUEST_BYTES): Call[] => [
  ...new Map(EXTREMES.map((extreme) => callOf(command, extreme, maxBytes)).map((call) => [call.join(), call])).values(),
];

/** Returns a block that repeats the call as often as it fits. */
export function blockOf(call: Call, maxBytes = REQUEST_BYTES): Call[] {
  const copies = Math.max(1, Math.floor(maxBytes / (replyBytes(call) - replyBytes([]))));
  return [['multi'], ...times(copies, () => call), ['exec']];
}
