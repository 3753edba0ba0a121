/** The events that nodes log, as the API returns them. */
import { beforeEach, expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  await cluster.scheduler.runFor(6_000);
});

const events = async (id: string, level: 'info' | 'warn' = 'info', limit = 1_000) =>
  unwrap(await cluster.settle(cluster.node(id).admin.events({ level, limit }, 8_000)));

/** Returns the matching events, oldest first, as `nodes: message`. */
async function lines(id: string, pattern: RegExp): Promise<string[]> {
  const matching = (await events(id)).events.filter(({ message }) => pattern.test(message));
  return matching.map(({ nodes, message }) => `${nodes}: ${message}`).reverse();
}

it('reports the failure of a leader, its successor and its return once each', async () => {
  expect(cluster.warnings).toEqual([]);
  cluster.kill('n1');
  await cluster.scheduler.runFor(20_000);
  expect(await lines('n2', /^s1 /)).toEqual(['n2,n3: s1 is led by n1', `n2,n3: s1 is led by ${cluster.leaderOf(1)}`]);
  await cluster.start('n1');
  await cluster.scheduler.runFor(3_000);
  const states = ['reachable', 'unreachable', 'reachable'];
  expect(await lines('n2', /^peer n1/)).toEqual(states.map((state) => `n2,n3: peer n1 is ${state}`));
});

it('explains a lost quorum from the surviving node', { tags: 'slow' }, async () => {
  cluster.kill('n1');
  cluster.kill('n2');
  await cluster.scheduler.runFor(20_000);
  const view = await events('n3', 'warn');
  expect(view.missing_nodes).toEqual(['n1', 'n2']);
  expect(view.events.map(({ message }) => message).sort()).toEqual([
    'node n3 is not ready',
    'peer n1 is unreachable',
    'peer n2 is unreachable',
    's1 has no reachable leader',
    'the controller has no reachable leader',
  ]);
  expect((await events('n3', 'warn', 2)).events).toEqual(view.events.slice(0, 2));
});

it('reports each state of a plan once, and not again when a node replays its log', { tags: 'slow' }, async () => {
  const { admin } = cluster.node('n1');
  const { id } = unwrap(await cluster.settle(admin.reshard({ shards: 2, method: 'copy', dry_run: false }, 8_000)));
  for (const control of [admin.pausePlan, admin.resumePlan]) unwrap(await cluster.settle(control({ id }, 8_000)));
  await cluster.untilPlanEnds();
  await cluster.scheduler.runFor(1_000);
  cluster.kill('n3', 'power-cut');
  await cluster.start('n3');
  await cluster.scheduler.runFor(3_000);
  expect(await lines('n3', /^plan /)).toEqual([
    'n1,n2: plan p1 started: moves 8192 slots; creates s2',
    'n1,n2: plan p1 paused: 0 of 8192 slots and 0 keys moved',
    'n1,n2: plan p1 resumed: 0 of 8192 slots and 0 keys moved',
    'n1,n2: plan p1 done: 8192 of 8192 slots and 0 keys moved',
  ]);
});
