/** A page of a list that takes longer to read, or to send, than one try of asking a shard. */
import { expect, it } from 'vitest';
import { put, SimCluster, slowDown } from '../../support/sim-cluster.js';

it('extends the attempt timeout of a list on slow disks', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  let readMs = 0.1;
  for (const machine of cluster.machines.values()) {
    slowDown(machine, (operation) => (operation === 'read' ? readMs : 0.1));
    await cluster.start(machine.id);
  }
  await cluster.untilHealthy();
  await cluster.execute('n1', put('k', 'v'));
  readMs = 3_000;
  const range = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 10, keysOnly: false } as const;
  const request = { ...range, consistency: 'linearizable', maxStalenessMs: null } as const;
  const context = { timeoutMs: 60_000, noForward: false, requestId: 'test' };
  const listed = await cluster.settle(cluster.node('n1').kv.list(request, context), 100_000);
  expect(listed).toMatchObject({ kind: 'page', items: [{ value: Buffer.from('v') }] });
});
