import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { ReadWriteLock } from '../../../../src/kv/storage/engine/read-write-lock.ts';

it.each(['succeed', 'fail'])('alternates between reads and writes that %s', async (outcome) => {
  const lock = new ReadWriteLock();
  const running = new Map<string, () => void>();
  const request = (kind: 'read' | 'write', name: string): void => {
    const work = () => new Promise<void>((resolve, reject) => running.set(name, outcome === 'fail' ? reject : resolve));
    lock[kind](work).catch(() => undefined);
  };
  const runningAfter = async (name: string): Promise<string[]> => {
    running.get(name)!();
    running.delete(name);
    await nextTurn();
    return [...running.keys()];
  };
  request('read', 'r1');
  request('read', 'r2');
  request('write', 'w1');
  request('read', 'r3');
  expect(await runningAfter('r2')).toEqual(['r1']);
  expect(await runningAfter('r1')).toEqual(['w1']);
  request('read', 'r4');
  expect(await runningAfter('w1')).toEqual(['r3', 'r4']);
  request('write', 'w2');
  expect(await runningAfter('r3')).toEqual(['r4']);
  expect(await runningAfter('r4')).toEqual(['w2']);
});
