import { expect, it } from 'vitest';
import type { LeaderResponse } from '../../../../src/kv/cluster/map/leader-call.ts';
import { SingleFlight } from '../../../../src/kv/reshard/migration/single-flight.ts';

it('shares a result by key, and runs again after a redirect or failure', async () => {
  const flights = new SingleFlight<number>();
  const started: string[] = [];
  const run = (name: string, start: () => Promise<LeaderResponse<number>>): Promise<unknown> =>
    flights.run(1, name, () => {
      started.push(name);
      return start();
    });
  const redirect = { ok: false, leader: null } as unknown as LeaderResponse<number>;
  const done: LeaderResponse<number> = { ok: true, value: 7 };

  // A redirect from before the node was elected must not be cached.
  expect(await run('m1/1', async () => redirect)).toBe(redirect);
  expect(await Promise.all([run('m1/1', async () => done), run('m1/1', async () => done)])).toEqual([done, done]);
  expect(await run('m1/1', async () => done)).toEqual(done);
  expect(started).toEqual(['m1/1', 'm1/1']);

  await expect(run('m1/2', () => Promise.reject(new Error('closed')))).rejects.toThrow('closed');
  expect(await run('m1/2', async () => done)).toEqual(done);
  expect(started).toHaveLength(4);
});
