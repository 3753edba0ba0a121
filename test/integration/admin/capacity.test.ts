/** Tests that no way of adding replicas takes a node beyond its budget. */
import { expect, it } from 'vitest';
import { delay } from '../../../src/kv/cluster/rpc/waiting.ts';
import { Budget } from '../../../src/kv/config/resources/budget.ts';
import type { Result } from '../../../src/kv/node/index.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const files = (openFiles: number) => new Budget({ openFiles, memoryBytes: 2 ** 32, nodes: 1 });
/** Both fit the controller and two shards. */
const FEW_FILES = files(128);
const LITTLE_MEMORY = new Budget({ openFiles: 4_096, memoryBytes: 2 ** 26, nodes: 1 });
const SHORTAGE = 'n3 would host 4 replicas, but it has capacity for 3; raise its';

/** Starts three nodes with two shard replicas each, so that n3 is full. */
async function start(budget = FEW_FILES) {
  const cluster = new SimCluster({ nodes: 3, shards: 3, replicas: 2 });
  cluster.machine('n3').budget = budget;
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  const restart = async (id: string, changed: Budget) => {
    cluster.kill(id);
    cluster.machine(id).budget = changed;
    await cluster.start(id);
  };
  const pass = (ms: number) => cluster.settle(delay(cluster.machine('n1').clock!, ms));
  return { cluster, admin: cluster.node('n2').admin, restart, pass };
}

it.each([
  [FEW_FILES, 'open file limit (ulimit -n) from 128 to 256'],
  [LITTLE_MEMORY, 'memory from 64 to 128 MiB'],
])('rejects every command that overfills a node, naming the limit (%#)', { tags: 'slow' }, async (budget, limit) => {
  const { cluster, admin } = await start(budget);
  const before = cluster.controller().map()!;
  const shard = before.shards.find(({ members }) => members.every(({ node }) => node !== 'n3'))!;
  const calls: Promise<Result<unknown>>[] = [
    ...[true, false].flatMap((dry_run) => [
      admin.reshard({ shards: 5, dry_run }, 5_000),
      admin.reshard({ shards: 3, replicas: 3, dry_run }, 5_000),
    ]),
    admin.changeMembers({ id: `s${shard.id}`, add: ['n3'], remove: [] }, 5_000),
    admin.removeNode({ id: 'n1' }, 5_000),
  ];
  for (const result of await cluster.settle(Promise.all(calls))) {
    expect(errorOf(result)).toEqual({ code: 'plan_impossible', detail: `${SHORTAGE} ${limit}, or add nodes` });
  }
  expect(cluster.controller().map()).toEqual(before);
});

it('accepts only one of two concurrent drains that do not fit together', async () => {
  const cluster = new SimCluster({ nodes: 5, shards: 4, replicas: 2 });
  for (const machine of cluster.machines.values()) machine.budget = FEW_FILES;
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  const { admin } = cluster.node('n1');
  const results = await cluster.settle(Promise.all(['n4', 'n5'].map((id) => admin.removeNode({ id }, 5_000))));
  expect(results.map((result) => (result.ok ? 'ok' : result.error.code)).sort()).toEqual(['ok', 'plan_impossible']);
});

it('accepts the plan after a restart with the suggested limit', { tags: 'slow' }, async () => {
  const { cluster, admin, restart } = await start();
  await restart('n3', files(256));
  await cluster.untilHealthy();
  unwrap(await cluster.settle(admin.reshard({ shards: 5, dry_run: false }, 5_000)));
});

it.each([{ shards: 2 }, { shards: 5, exclude_nodes: ['n3'] }])(
  'accepts %j with an overfull node',
  { tags: 'slow' },
  async (request) => {
    const { cluster, admin } = await start(files(110));
    unwrap(await cluster.settle(admin.reshard({ ...request, dry_run: false }, 5_000)));
  },
);

it('does not rebuild a replica on a full node, and reports why', { tags: 'slow' }, async () => {
  const cluster = new SimCluster({ nodes: 4, shards: 4 });
  // n4 has three shard replicas and none of the controller.
  cluster.machine('n4').budget = FEW_FILES;
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  const { admin } = cluster.node('n1');
  unwrap(await cluster.settle(admin.changeSettings({ rebuild_after: '1s' }, 5_000)));
  cluster.kill('n3');
  await cluster.until(() => [1, 2, 3, 4].every((group) => cluster.node('n2').host.has(group)), 'the other rebuilds');
  const view = unwrap(await cluster.settle(admin.cluster({}, 2_000)));
  expect(view.missing_replicas[0]).toMatchObject({ group: 'controller', reason: expect.stringContaining('is full') });
  expect(cluster.node('n4').host.size).toBe(3);
});

it('creates no more replicas than it can reopen, if its limit was lowered after the plan began', {
  tags: 'slow',
}, async () => {
  const { cluster, admin, restart, pass } = await start(files(1_024));
  cluster.isolate('n3');
  unwrap(await cluster.settle(admin.reshard({ shards: 12, dry_run: false }, 5_000)));
  await restart('n3', FEW_FILES);
  cluster.heal();
  const { host } = cluster.node('n3');
  await cluster.until(() => host.size > 3, 'new replicas');
  await pass(1_000);
  expect(host.size).toBe(FEW_FILES.openReplicas);
});
