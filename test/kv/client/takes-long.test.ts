import { expect, test } from 'vitest';
import { NotSent } from '../../../src/kv/client/http-send.js';
import { fixture, json } from './fake-cluster.js';

const plan = { id: 'p1', state: 'planned', created: 'x', moves: [] };

test.each([0, 0.3, 0.6, 0.9])('a plan is shown although one node is gone and another one hangs (%d)', async (turn) => {
  const { client, clock } = fixture(
    ({ url }) => {
      if (url.startsWith('http://n1')) return new NotSent('refused');
      return url.startsWith('http://n2') ? { hang: true } : json(200, plan);
    },
    {
      endpoints: ['http://n1:1', 'http://n2:1', 'http://n3:1', 'http://n4:1'],
      direct: false,
      random: { next: () => turn },
    },
  );
  expect(await client.reshard({ shards: 3, dryRun: true })).toEqual(plan);
  expect(clock.nowMs).toBeLessThan(10_000);
});
