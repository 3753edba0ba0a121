/** More lists at once than a node can read pages for while their callers wait. */
import { expect, it } from 'vitest';
import { put, SimCluster, slowDown } from '../../support/sim-cluster.js';

it('completes many lists on time under overload', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  let readMs = 0;
  for (const machine of cluster.machines.values()) {
    // Serve reads sequentially, like a single disk.
    let freeMs = 0;
    slowDown(machine, (operation, nowMs) => {
      if (operation !== 'read') return 0.1;
      freeMs = Math.max(freeMs, nowMs) + readMs;
      return freeMs - nowMs;
    });
    await cluster.start(machine.id);
  }
  await cluster.untilHealthy();
  for (let i = 0; i < 30; i++) await cluster.execute('n1', put(`k${i}`, 'x'.repeat(128 * 1024)));
  readMs = 30;
  const range = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 100, keysOnly: false } as const;
  const request = { ...range, consistency: 'linearizable', maxStalenessMs: null } as const;
  const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
  const { kv } = cluster.node('n1');
  const beganMs = cluster.scheduler.nowMs;
  await cluster.settle(kv.list(request, context));
  const aloneMs = cluster.scheduler.nowMs - beganMs;
  const listed = await cluster.settle(Promise.all(Array.from({ length: 100 }, () => kv.list(request, context))));
  const answered = listed.filter(({ kind }) => kind === 'page').length;
  // At least half of one node's capacity.
  expect([aloneMs, answered]).toEqual([aloneMs, expect.toSatisfy((n: number) => n >= 8_000 / aloneMs / 2)]);
});
