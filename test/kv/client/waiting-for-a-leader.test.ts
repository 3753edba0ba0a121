/** Nodes wait for what they need of others (a shard's leader, say) as long as `timeout=` lets them, and then say 503. */
import { expect, test } from 'vitest';
import { fixture, json, problem, stored } from './fake-cluster.js';

test.each([5_000, 7_000, 8_500])(
  'a write waits for a leader up to its timeout of 10 s: there is one after %i ms',
  async (electedMs) => {
    const { client, clock } = fixture(({ url, timeoutMs }) => {
      const serverMs = Number(/timeout=(\d+)ms/.exec(url)![1]);
      const waitMs = Math.max(0, electedMs - clock.nowMs);
      if (Math.min(waitMs, serverMs) > timeoutMs) return { hang: true };
      clock.nowMs += Math.min(waitMs, serverMs);
      return waitMs <= serverMs ? stored() : problem(503, 'no_leader');
    });
    expect(await client.put('k', 'v')).toMatchObject({ revision: '7' });
  },
);

test('a plan by bytes is shown also where nodes take 3 s to ask a far shard what its slots hold', async () => {
  const censusMs = 3_000;
  const { client, clock } = fixture(({ url }) => {
    // Half of its time a node keeps for what comes after that.
    const patienceMs = Number(/timeout=(\d+)ms/.exec(url)![1]) / 2;
    clock.nowMs += Math.min(censusMs, patienceMs);
    return patienceMs < censusMs ? problem(503, 'unavailable') : json(200, { id: 'p1', state: 'planned', moves: [] });
  });
  expect(await client.reshard({ shards: 2, by: 'bytes', dryRun: true })).toMatchObject({ state: 'planned' });
});
