/** Simulated nodes with several workers. Each worker is a machine, and the tests start and stop them as a supervisor would. */

import { expect, it } from 'vitest';
import { missingReplicaLines } from '../../../src/kv/api/telemetry/cluster-status.ts';
import { nodeOfWorker, nodesOfWorkers, workerIdOf, workerNumberOf } from '../../../src/raft/transport/worker-id.ts';
import { groupsOf, nodesOf, type ShardMap } from '../../../src/shardctrl/index.ts';
import { errorOf, get, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { addressOf } from '../../support/sim-machine.ts';

const LIMIT_MS = 300_000;

class WorkerCluster {
  readonly sim: SimCluster;
  readonly #counts = new Map<string, number>();
  /** The newest map that any worker has had. */
  map: ShardMap;

  constructor(sim: SimCluster) {
    this.sim = sim;
    this.map = sim.nodes[0]!.maps.map!;
    const check = (): void => {
      for (const { maps } of sim.nodes) if (maps.map !== null) this.#checkPlacement(maps.map);
      this.#stopDrained();
      sim.scheduler.after(10, check);
    };
    check();
  }

  static async start(nodes: number, workers: number, shards: number, seed = 1): Promise<WorkerCluster> {
    const cluster = new WorkerCluster(await SimCluster.healthy({ nodes, shards, seed }));
    for (const node of [...cluster.sim.machines.keys()]) await cluster.restart(node, workers);
    await cluster.untilSettled();
    return cluster;
  }

  #checkPlacement(map: ShardMap): void {
    if (map.epoch <= this.map.epoch) return;
    this.map = map;
    for (const [group, entry] of groupsOf(map))
      if (nodesOfWorkers(nodesOf(entry)).length < entry.members.length)
        this.sim.errors.push(`group ${group} has the members ${nodesOf(entry)}`);
  }

  #stopDrained(): void {
    for (const { id, node, isDrained, workers } of this.sim.machines.values()) {
      if (node === null || !isDrained) continue;
      this.sim.kill(id);
      if (workerNumberOf(id) <= workers) void this.sim.boot(id);
    }
  }

  #machinesOf(node: string) {
    return [...this.sim.machines.values()].filter(({ id }) => nodeOfWorker(id) === node);
  }

  kill(node: string): void {
    for (const { id } of this.#machinesOf(node)) this.sim.kill(id, 'power-cut');
  }

  /** Starts the wanted workers, and the extra ones that are still members. */
  async restart(node: string, workers: number): Promise<void> {
    const { sim, map } = this;
    this.kill(node);
    this.#counts.set(node, workers);
    const wanted = Array.from({ length: workers }, (_, i) => workerIdOf(node, i + 1));
    for (const id of wanted) if (!sim.machines.has(id)) sim.add(id, [addressOf(node)]);
    for (const machine of this.#machinesOf(node)) {
      machine.workers = workers;
      if (wanted.includes(machine.id) || map.nodes.some(({ id }) => id === machine.id)) await sim.start(machine.id);
    }
  }

  /** Waits until the map has the wanted workers, and their numbers of replicas are within one in each node. */
  async untilSettled(): Promise<void> {
    const isSettled = (map: ShardMap): boolean =>
      [...this.#counts].every(([node, workers]) => {
        const own = map.nodes.filter(({ id }) => nodeOfWorker(id) === node);
        const loads = own.map(({ id }) => map.shards.filter((shard) => nodesOf(shard).includes(id)).length);
        return own.length === workers && Math.max(...loads) - Math.min(...loads) <= 1;
      }) && groupsOf(map).every(([, { joining }]) => joining.length === 0);
    await this.sim.until(() => this.map.draining.length === 0 && isSettled(this.map), 'the workers', LIMIT_MS);
  }

  async status(at: string) {
    return unwrap(await this.sim.settle(this.sim.node(at).admin.cluster({}, 5_000)));
  }
}

it('moves replicas to new workers and back, and suggests the shards that use them all', async () => {
  const cluster = await WorkerCluster.start(3, 1, 2);
  const { sim } = cluster;
  const { shard } = (await sim.put('n1', 'k', 'v')) as { shard: string };
  for (const node of ['n1', 'n2', 'n3']) await cluster.restart(node, 3);
  await cluster.untilSettled();
  await sim.untilHealthy();
  const { nodes, findings } = await cluster.status('n2@3');
  expect(nodes.map(({ id, workers }) => [id, workers?.length])).toEqual([
    ['n1', 3],
    ['n2', 3],
    ['n3', 3],
  ]);
  expect(JSON.stringify(findings)).toContain("3 of 9 workers hold no shard: run 'quorate reshard --shards 3'");

  // A client cannot choose its worker, but the expiry of a lease must not pass to a new leader.
  const leader = sim.leaderOf(Number(shard.slice(1)))!;
  const sibling = workerIdOf(nodeOfWorker(leader), (workerNumberOf(leader) % 3) + 1);
  expect(await sim.execute(sibling, get('k'), { noForward: true })).toMatchObject({ kind: 'found' });
  expect(errorOf(await sim.execute(sibling, get('k'), { noForward: true, staysInWorker: true })).code).toBe(
    'wrong_shard',
  );

  for (const node of ['n1', 'n2', 'n3']) await cluster.restart(node, 1);
  await cluster.untilSettled();
  expect(await sim.value('n3', 'k')).toBe('v');
  expect(sim.errors).toEqual([]);
  expect(sim.warnings.filter((warning) => warning.includes('was removed'))).toEqual([]);
});

it('reports a worker that its node is set to have, but that does not join', async () => {
  const cluster = await WorkerCluster.start(3, 1, 1);
  const { sim } = cluster;
  sim.kill('n2');
  sim.machine('n2').workers = 2;
  await sim.start('n2');
  await sim.scheduler.runFor(5_000);
  for (const at of ['n1', 'n2']) {
    const { findings, nodes } = await cluster.status(at);
    expect(findings).toMatchObject([{ code: 'node_down', message: 'n2@2 has not joined: see the log of n2' }]);
    expect(nodes[1]).toMatchObject({ state: 'degraded', workers: [{ state: 'healthy' }, { state: 'down' }] });
  }
});

it('names a worker that is down alone, and its node once all of its workers are', async () => {
  const cluster = await WorkerCluster.start(3, 2, 2);
  const { sim } = cluster;
  const reports = async (): Promise<string[]> => {
    await sim.scheduler.runFor(12_000);
    const { reasons } = unwrap(await sim.settle(sim.node('n3').admin.okToStop({ id: 'n2' }, 5_000)));
    return [reasons[0]!.detail.split(': ')[1]!, missingReplicaLines(await cluster.status('n3'))[0]!.split(/[:;] /)[1]!];
  };
  sim.kill('n1');
  expect(await reports()).toEqual(['n1@1 is unreachable', 'n1@1 down']);
  expect(sim.warnings).toContain('n3: peer n1@1 is unreachable');
  sim.kill('n1@2');
  expect(await reports()).toEqual(['n1 is unreachable', 'n1 down']);
});

it('gives a worker time to start before it warns, and recommends replacing its node if it has lost its data', async () => {
  const cluster = await WorkerCluster.start(3, 2, 2);
  const { sim } = cluster;
  cluster.kill('n1');
  await sim.start('n1');
  await sim.scheduler.runFor(5_000);
  expect(sim.warnings).not.toContain('n1: peer n1@2 is unreachable');
  await sim.scheduler.runFor(15_000);
  expect(sim.warnings).toContain('n1: peer n1@2 is unreachable');

  sim.wipe('n1@2', 'everything');
  await sim.start('n1@2');
  await sim.until(() => sim.errors.some((error) => error.includes('nodes replace')), 'the advice');
  expect(sim.errors.join()).toContain("run 'quorate nodes replace n1'");
});

it('rebuilds no replica of a lost node on the workers of the others', { tags: 'slow' }, async () => {
  const cluster = await WorkerCluster.start(3, 2, 2);
  const { sim } = cluster;
  for (const machine of sim.machines.values()) machine.defaultRebuildAfterMs = 1_000;
  for (const node of ['n1', 'n2']) await cluster.restart(node, 2);
  cluster.kill('n3');
  await sim.scheduler.runFor(120_000);
  for (const shard of cluster.map.shards) expect(nodesOfWorkers(nodesOf(shard)).sort()).toEqual(['n1', 'n2', 'n3']);

  // A lost worker's replica does go to its sibling.
  await sim.start('n3');
  await sim.until(() => cluster.map.shards.every((shard) => nodesOf(shard).includes('n3')), 'the rebuild', LIMIT_MS);
  expect(sim.errors).toEqual([]);
});

it.for([1, 2, 3, 4])(
  'loses nothing while nodes crash and change their workers: seed %i',
  { tags: 'slow' },
  async (seed) => {
    const nodes = seed % 2 === 0 ? ['n1', 'n2', 'n3'] : ['n1', 'n2', 'n3', 'n4'];
    const cluster = await WorkerCluster.start(nodes.length, 2, 4, seed);
    const { sim } = cluster;
    const random = sim.random.fork('operator');
    const stored: string[] = [];
    for (let step = 0; step < 25; step++) {
      const [key, node] = [`k${step}`, random.pick(nodes)];
      if ((await sim.put(node, key, key)).kind === 'stored') stored.push(key);
      await cluster.restart(node, random.int(1, 3));
      await sim.scheduler.runFor(random.pick([0, 300, 2_000, 15_000]));
    }
    await cluster.untilSettled();
    await sim.untilHealthy();
    expect(stored.length).toBeGreaterThan(15);
    for (const key of stored) expect(await sim.value('n1', key)).toBe(key);
    // A worker that was drained and is wanted again may reach a peer whose map is still older than the drain.
    expect(sim.errors.filter((error) => !/wrong_incarnation: n\d@/.test(error))).toEqual([]);
  },
);
