/** The events that nodes log, as the API returns them. */
import { beforeEach, expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  await cluster.scheduler.runFor(6_000);
});

const events = async (id: string, level: 'info' | 'warn' | 'error' = 'info', limit = 1_000) =>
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
    's1 has no reachable majority',
    'the controller has no reachable leader',
    'the controller has no reachable majority',
  ]);
  expect((await events('n3', 'error')).events.map(({ message }) => message).sort()).toEqual([
    's1 has no reachable majority',
    'the controller has no reachable majority',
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

it('reports each lost and regained majority once, on every node', { tags: 'slow' }, async () => {
  cluster = await SimCluster.healthy({ nodes: 5, shards: 4 });
  await cluster.scheduler.runFor(6_000);
  const { maps } = cluster.node('n1');
  const dead = maps.membersOf(1);
  const alive = [...cluster.machines.keys()].filter((id) => !dead.includes(id));
  const lost = [1, 2, 3, 4].filter((id) => maps.membersOf(id).filter((node) => dead.includes(node)).length > 1);
  const names = ['the controller', ...lost.map((id) => `s${id}`)];
  const losses = names.map((name) => `${alive}: ${name} has no reachable majority`);
  for (const id of dead) cluster.kill(id);
  await cluster.scheduler.runFor(20_000);
  for (const id of alive) expect(await lines(id, /majority/)).toEqual(losses);

  for (const id of dead) await cluster.start(id);
  await cluster.scheduler.runFor(20_000);
  const returns = names.map((name) => `${alive}: ${name} has a majority again`);
  for (const id of cluster.machines.keys())
    expect((await lines(id, /majority/)).sort()).toEqual([...losses, ...returns].sort());
});

it('does not report a lost majority again from a node that starts during the outage', { tags: 'slow' }, async () => {
  cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
  await cluster.scheduler.runFor(6_000);
  for (const id of ['n1', 'n2', 'n3', 'n4']) cluster.kill(id);
  await cluster.scheduler.runFor(20_000);
  await cluster.start('n4');
  await cluster.scheduler.runFor(20_000);
  expect(await lines('n4', /controller.*majority/)).toEqual(['n5: the controller has no reachable majority']);
});

it('reports the steps of a drain once, although a member applies them late', { tags: 'slow' }, async () => {
  await cluster.join('n4', ['n1']);
  await cluster.untilHealthy();
  const { admin } = cluster.node('n1');
  cluster.isolate('n3');
  await cluster.scheduler.runFor(1_000);
  for (const request of [admin.removeNode, admin.cancelDrain])
    unwrap(await cluster.settle(request({ id: 'n4' }, 8_000)));
  await cluster.scheduler.runFor(20_000);
  cluster.heal();
  await cluster.scheduler.runFor(10_000);
  unwrap(await cluster.settle(admin.removeNode({ id: 'n4' }, 8_000)));
  await cluster.until(() => cluster.controller().map()!.gone.includes('n4'), 'the end of the drain');
  await cluster.scheduler.runFor(20_000);
  const steps = ['started', 'was cancelled', 'started', 'finished: n4 has left the cluster'];
  const expected = (nodes: string) => steps.map((step) => `${nodes}: the drain of n4 ${step}`);
  for (const id of ['n1', 'n2', 'n3']) expect(await lines(id, /^the drain|left/)).toEqual(expected('n1,n2,n3'));

  cluster.kill('n2', 'power-cut');
  await cluster.start('n2');
  await cluster.scheduler.runFor(3_000);
  cluster.kill('n1');
  expect(await lines('n2', /^the drain|left/)).toEqual(expected('n3'));
});

it('reports a change of replicas by its shards, not by slots', { tags: 'slow' }, async () => {
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ replicas: 2, dry_run: false }, 8_000)));
  await cluster.untilPlanEnds();
  await cluster.scheduler.runFor(1_000);
  expect(await lines('n1', /^plan /)).toEqual([
    'n1,n2,n3: plan p1 started: changes the replicas of s1',
    'n1,n2,n3: plan p1 done: replicas of 1 of 1 shards changed',
  ]);
});
