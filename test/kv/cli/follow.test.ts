/** Waiting: what ends it, what does not, and what is said when nothing changes. */
import { expect, test } from 'vitest';
import { poll } from '../../../src/kv/cli/common/poll.js';
import { QuorateError } from '../../../src/kv/client/index.js';

const away = (retryable: boolean) => new QuorateError({ code: 'no_leader', status: 503, detail: 'away', retryable });

/** Answers in turn; an Error is thrown. */
const course = (...answers: readonly (string | Error)[]) => {
  const left = [...answers];
  return async (): Promise<string> => {
    const answer = left.shift() ?? 'end';
    if (answer instanceof Error) throw answer;
    return answer;
  };
};

test('shows each state, the last too, and passes over what passes', async () => {
  const shown: string[] = [];
  const end = await poll({
    initial: 'a',
    fetch: course(away(true), 'b', 'end'),
    isDone: (now) => now === 'end',
    onUpdate: (now) => shown.push(now),
  });
  expect([end, shown]).toEqual(['end', ['a', 'a', 'b', 'end']]);
});

test('what no waiting helps against ends it', async () => {
  const ask = course('a', away(false));
  await expect(poll({ fetch: ask, isDone: () => false, onUpdate: () => {} })).rejects.toThrow('away');
});

test('is called stuck once for each place where nothing changes for long', async () => {
  const told: string[] = [];
  await poll({
    fetch: course('s1', 's1', 's1', 's1', 's2', 's2', 's2', 's2', 'end'),
    isDone: (now) => now === 'end',
    onUpdate: () => {},
    progressKey: (now) => now,
    onStall: (now) => {
      told.push(now);
    },
    stallMs: 600,
  });
  expect(told).toEqual(['s1', 's2']);
});

test('stuck may end the waiting', async () => {
  const stuck = (): void => {
    throw new Error('given up');
  };
  await expect(
    poll({ fetch: course(), isDone: () => false, onUpdate: () => {}, onStall: stuck, stallMs: 1 }),
  ).rejects.toThrow('given up');
});
