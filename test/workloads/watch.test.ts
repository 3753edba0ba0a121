/** Shows that the comparison of events with writes detects each kind of difference. */
import { describe, expect, it } from 'vitest';
import { watchChecker } from '../../src/kv/chaos/workloads/watch.ts';
import { replay } from './replay.ts';

function change(name: string, value: string | null, revision: string, version: number) {
  return [
    { name: `write-${name}`, input: { kind: 'write', keys: ['k'], value }, result: [revision] },
    { name, input: { kind: 'event', watcher: 1, change: { key: 'k', value, revision, version } } },
  ] as const;
}

const [writeA, a] = change('a', 'a', '1', 1);
const [writeB, b] = change('b', 'b', '5', 2);
const [writeC, c] = change('c', 'c', '7', 3);
const [writeDelete, deleted] = change('delete', null, '9', 0);
const started = { input: { kind: 'event', watcher: 1 } };

it('accepts a write without a response whether or not it happened', () => {
  const writes = [writeA, { ...writeB, outcome: 'unknown', result: undefined }, writeDelete] as const;
  expect(replay(watchChecker, [a, b, deleted, ...writes])).toEqual([]);
  expect(replay(watchChecker, [...writes, a, deleted])).toEqual([]);
});

it.each([
  ['the wrong order', [a, b, a], 'arrived after revision 5', 'b a'],
  ['a gap', [writeA, writeB, writeC, a, c], 'an event before k = c', 'a write-b c'],
  ['a failed watch', [{ input: { ...started.input, error: 'closed' } }], 'the watch failed: closed', '0'],
])('reports %s at once', (_, calls, message, evidence) => {
  expect(replay(watchChecker, calls, false)).toEqual([[expect.stringContaining(message), evidence]]);
});

it.each([
  ['a watcher without events', [started, writeA], 'no event for k = a', 'write-a'],
  ['a lost last event', [writeA, writeB, a], 'no event for k = b', 'a write-b'],
  ['a gap before a delete', [writeA, writeB, writeDelete, a, deleted], 'no event for k = b', 'a write-b delete'],
  ['an event without a write', [writeA, a, deleted], 'never committed', 'delete'],
])('reports %s at the end', (_, calls, message, evidence) => {
  expect(replay(watchChecker, calls)).toEqual([[expect.stringContaining(message), evidence]]);
});

it('reports a failed watch once, without the events that it has missed since', () => {
  const failed = { input: { ...started.input, error: 'closed' } };
  expect(replay(watchChecker, [writeA, a, failed, writeB])).toEqual([[expect.stringContaining('closed'), '2']]);
});

describe('a watch that has expired after a full disk', () => {
  const expired = { input: { ...started.input, hasExpired: true } };
  const replaced = { input: { kind: 'event', watcher: 2 } };
  const lateC = { ...c, input: { ...c.input, watcher: 2 } };

  it('may miss the writes between its last event and the start of its replacement', () => {
    expect(replay(watchChecker, [writeA, a, writeB, expired, replaced, writeC, lateC])).toEqual([]);
  });

  it('must have received the writes before its last event', () => {
    expect(replay(watchChecker, [writeA, writeB, writeDelete, a, deleted, expired])).toEqual([
      [expect.stringContaining('no event for k = b'), 'a write-b delete'],
    ]);
  });

  it('has a replacement that must receive every later write', () => {
    expect(replay(watchChecker, [writeA, a, expired, replaced, writeB])).toEqual([
      [expect.stringContaining('watcher 2: no event for k = b'), 'write-b'],
    ]);
  });
});
