/** Polling: completion, error handling and stall detection. */
import { expect, test } from 'vitest';
import { poll } from '../../../../src/kv/cli/common/poll.ts';
import { QuorateError } from '../../../../src/kv/client/index.ts';

const unavailable = (retryable: boolean) =>
  new QuorateError({ code: 'no_leader', status: 503, detail: 'unavailable', retryable });

/** Returns a fetch function that yields each response in turn, throwing the errors. */
const responses = (...replies: readonly (string | Error)[]) => {
  const left = [...replies];
  return async (): Promise<string> => {
    const reply = left.shift() ?? 'end';
    if (reply instanceof Error) throw reply;
    return reply;
  };
};

test('reports every state and tolerates retryable errors', async () => {
  const shown: string[] = [];
  const end = await poll({
    initial: 'a',
    fetch: responses(unavailable(true), 'b', 'end'),
    isDone: (now) => now === 'end',
    onUpdate: (now) => shown.push(now),
  });
  expect([end, shown]).toEqual(['end', ['a', 'a', 'b', 'end']]);
});

test('rethrows other errors', { tags: 'slow' }, async () => {
  const ask = responses('a', unavailable(false));
  await expect(poll({ fetch: ask, isDone: () => false, onUpdate: () => {} })).rejects.toThrow('unavailable');
});

test('reports each stall once', { tags: 'slow' }, async () => {
  const stalls: string[] = [];
  await poll({
    fetch: responses('s1', 's1', 's1', 's1', 's2', 's2', 's2', 's2', 'end'),
    isDone: (now) => now === 'end',
    onUpdate: () => {},
    progressKey: (now) => now,
    onStall: (now) => {
      stalls.push(now);
    },
    stallMs: 600,
  });
  expect(stalls).toEqual(['s1', 's2']);
});

test('stops when onStall throws', { tags: 'slow' }, async () => {
  const stuck = (): void => {
    throw new Error('stalled');
  };
  await expect(
    poll({ fetch: responses(), isDone: () => false, onUpdate: () => {}, onStall: stuck, stallMs: 1 }),
  ).rejects.toThrow('stalled');
});
