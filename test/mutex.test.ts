import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { Mutex } from '../src/mutex.ts';

it('runs tasks one at a time and in order, also after a failure', async () => {
  const mutex = new Mutex();
  const steps: string[] = [];
  const run = (name: string): Promise<string> =>
    mutex.run(async () => {
      steps.push(`${name} starts`);
      await nextTurn();
      steps.push(`${name} ends`);
      if (name === 'a') throw new Error('failed');
      return name;
    });
  expect(await Promise.allSettled([run('a'), run('b')])).toMatchObject([{ status: 'rejected' }, { value: 'b' }]);
  expect(steps).toEqual(['a starts', 'a ends', 'b starts', 'b ends']);
});

it('does not release the next holder when a holder releases twice', async () => {
  const mutex = new Mutex();
  const [first, second] = [mutex.acquire(), mutex.acquire()];
  let hasRun = false;
  const third = mutex.run(() => (hasRun = true));
  const release = await first;
  release();
  release();
  await nextTurn();
  expect(hasRun).toBe(false);
  (await second)();
  expect(await third).toBe(true);
});
