/** Tests the controller traffic caused by `GET /v1/cluster`, which clients call every few seconds. */

import { expect, it } from 'vitest';
import { ControllerClient, type ControllerClientOptions } from '../../../../../src/kv/cluster/map/controller-client.ts';
import { serveController } from '../../../../../src/kv/cluster/map/controller-service.ts';
import type { Handler } from '../../../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { AdminContext } from '../../../../../src/kv/server/admin/admin-context.ts';
import { ClusterReporter } from '../../../../../src/kv/server/admin/status/cluster-reporter.ts';
import { MemoryController } from '../../../../shardctrl/support/memory-controller.ts';
import { SimClock, SimScheduler } from '../../../../support/clock.ts';
import { stubRpc } from '../../../cluster/rpc/stub-rpc.ts';

/** Returns the bytes that the controller's leader n1 sends to n2 for one report. */
async function bytesFor(controller: MemoryController): Promise<number> {
  let bytes = 0;
  const handlers = new Map<Method, Handler>();
  const rpc = stubRpc({
    self: 'n2',
    handle: (method: Method, handler: Handler) => handlers.set(method, handler),
    call: (to: string, method: Method, body: Buffer) =>
      new Promise((resolve) => {
        if (method !== Method.Controller) return resolve({ kind: 'lost' });
        expect(to).toBe('n1');
        handlers.get(method)!('n2', body, (reply) => {
          bytes += (reply as Buffer).length;
          resolve({ kind: 'reply', body: reply as Buffer });
        });
      }),
  });
  const replica = {
    failure: null,
    leads: true,
    machine: controller.machine,
    read: ({ ready }: { ready: () => void }) => ready(),
  };
  const common = {
    self: 'n2',
    clock: new SimClock(new SimScheduler()),
    rpc,
    failed: (error: unknown) => expect.fail(String(error)),
  };
  serveController({ ...common, host: { get: () => replica } } as never);
  const caller = new ControllerClient({
    ...common,
    leaders: { candidate: () => 'n1', invalidate: () => undefined, hint: () => undefined },
    members: () => ['n1'],
  } as unknown as ControllerClientOptions);
  const reporter = new ClusterReporter({
    ...common,
    controller: caller,
    host: { get: () => undefined, groups: () => [], unopenedGroups: () => [] },
    liveness: {
      state: () => 'healthy',
      stateSinceMs: () => 0,
      relaysTo: () => [],
      isDown: () => false,
      isStopping: () => false,
      isHealthy: () => true,
      lastHeartbeat: () => null,
    },
    clusterClock: { wallErrorMs: () => 0, unixMs: () => 0 },
    health: { problemsOf: () => [], reportedProblemsOf: () => [], problemOf: () => undefined },
    auth: {},
    openAccess: { mode: 'open' },
    commonSettings: { differences: () => [] },
    losses: { corruptReplicas: () => [], duplicates: () => [] },
    removedIds: { running: () => [] },
    levels: { supported: 1, min: 1 },
    maps: { levelError: null },
    automation: () => ({ obstacles: [], irreplaceable: new Map() }),
    outages: { locks: { all: [], ranges: [] } },
    diskSpace: { isNearlyFull: () => false, acceptsWrites: () => true },
    quotaUsage: { quotas: [] },
    controllerNodes: () => ['n1'],
  } as unknown as AdminContext);
  const view = await reporter.report(controller.map, 1_000);
  expect(view.shards).toHaveLength(controller.map.shards.length);
  return bytes;
}

it('keeps controller traffic independent of the plan history', async () => {
  const controller = await MemoryController.cluster(3, 64);
  // Simulates a script that repeats the same reshard.
  for (let i = 0; i < 2; i++) controller.apply({ kind: 'reshard', shards: 64 });
  const before = await bytesFor(controller);
  for (let i = 0; i < 1_000; i++) controller.apply({ kind: 'reshard', shards: 64 });
  const after = await bytesFor(controller);
  expect(after).toBeLessThan(2 * before);
  expect(after).toBeLessThan(1_000);
});
