import { expect, it } from 'vitest';
import type { LeaderResponse } from '../../../src/kv/cluster/leader-call.js';
import { SingleFlight } from '../../../src/kv/migration/single-flight.js';

it('is done once for all who ask for it by name, and anew where it was not done here', async () => {
  const work = new SingleFlight<number>();
  const begun: string[] = [];
  const ask = (name: string, answer: () => Promise<LeaderResponse<number>>): Promise<unknown> =>
    work.run(1, name, () => {
      begun.push(name);
      return answer();
    });
  const elsewhere = { ok: false, leader: null } as unknown as LeaderResponse<number>;
  const done: LeaderResponse<number> = { ok: true, value: 7 };

  // Asked before it was elected: its no is not its last word.
  expect(await ask('m1/1', async () => elsewhere)).toBe(elsewhere);
  expect(await Promise.all([ask('m1/1', async () => done), ask('m1/1', async () => done)])).toEqual([done, done]);
  expect(await ask('m1/1', async () => done)).toEqual(done);
  expect(begun).toEqual(['m1/1', 'm1/1']);

  await expect(ask('m1/2', () => Promise.reject(new Error('closed')))).rejects.toThrow('closed');
  expect(await ask('m1/2', async () => done)).toEqual(done);
  expect(begun).toHaveLength(4);
});
