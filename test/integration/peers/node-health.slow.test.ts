/** How a node that runs but does not keep up is reported and avoided, and what must not count as such a node. */

import { describe, expect, it, vi } from 'vitest';
import type { KvRequest } from '../../../src/kv/api/index.ts';
import type { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { get, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { hasEntries } from '../../support/transport/raft-frames.ts';
import { reshard } from '../scenarios/helpers.ts';
import { call, rejection, TestWatch } from '../watch/test-watch.ts';

const NODES = ['n1', 'n2', 'n3'];
const FOREVER_MS = 1e9;
let cluster: SimCluster;

async function start(shards = 1, stallTimeoutMs = 0) {
  cluster = new SimCluster({ nodes: 3, shards });
  for (const machine of cluster.machines.values()) machine.stallTimeoutMs = stallTimeoutMs;
  for (const id of NODES) await cluster.start(id);
  await cluster.untilHealthy();
  await cluster.put('n1', 'a', 'old');
  await run(2_000);
  const leader = cluster.leaderOf(1)!;
  const [follower, other] = NODES.filter((id) => id !== leader) as [string, string];
  return { leader, follower, other };
}

const run = (ms: number) => cluster.scheduler.runFor(ms);
const setSyncMs = (id: string, ms: number) => cluster.machine(id).log!.setSyncLatency(ms, ms);
const causesOf = (id: string, seenBy = id) =>
  cluster
    .node(seenBy)
    .health.problemsOf(id)
    .map(({ cause }) => cause);
const untilCause = (id: string, cause: string, limitMs: number) =>
  cluster.until(() => causesOf(id).includes(cause as never), `${cause} on ${id}`, limitMs);
const status = async (id: string) => unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 5_000)));
const failing = (id: string) =>
  cluster
    .node(id)
    .admin.readiness()
    .checks.filter(({ ok }) => !ok);
const degradations = () => cluster.warnings.filter((warning) => warning.includes('is degraded'));

async function writeFor(id: string, ms: number): Promise<void> {
  for (let i = 0; i < ms / 500; i++) {
    void cluster.send(id, put(`k${i}`, 'v'.repeat(10_000)));
    await run(500);
  }
}

describe('a degraded node', () => {
  it('is reported by every node if its log hangs, and forwards its reads', async () => {
    const { leader, follower, other } = await start();
    const watch = await TestWatch.open(cluster, follower, 'key=a');
    setSyncMs(follower, FOREVER_MS);
    await cluster.put(leader, 'a', 'new');
    await untilCause(follower, 'disk_stalled', 3_500);
    for (const id of NODES) {
      const { health, nodes, shards } = await status(id);
      expect(health).toContain(`${follower} is degraded: disk stalled`);
      expect(nodes.filter(({ state }) => state !== 'healthy')).toMatchObject([{ id: follower, state: 'degraded' }]);
      expect(shards[0]!.members.filter(({ state }) => state !== 'ok')).toMatchObject([{ state: 'disk_stalled' }]);
    }
    expect(failing(follower).map(({ name }) => name)).toEqual(['disk', 'controller', 's1']);
    expect([failing(leader), failing(other)]).toEqual([[], []]);

    const startMs = cluster.scheduler.nowMs;
    for (const consistency of ['linearizable', 'stale'] as const) {
      const outcome = await cluster.execute(follower, { ...get('a'), consistency } as KvRequest);
      expect(outcome).toMatchObject({ value: Buffer.from('new') });
    }
    expect(String((await call(cluster, follower, 'GET /v1/kv?prefix=a')).body)).toContain('new');
    expect(await watch.read(1)).toEqual(['a=new']);
    expect(cluster.scheduler.nowMs - startMs).toBeLessThan(500);
  });

  it('forwards its reads at once if its log hung while it led', async () => {
    const { leader, other } = await start();
    setSyncMs(leader, FOREVER_MS);
    void cluster.send(other, put('a', 'new'));
    await untilCause(leader, 'disk_stalled', 3_500);
    const startMs = cluster.scheduler.nowMs;
    expect(await cluster.value(leader, 'a')).toBe('new');
    expect(cluster.scheduler.nowMs - startMs).toBeLessThan(500);
  });

  it('hands over its leaderships if its engine hangs, and gets them back only after it has recovered', async () => {
    const { leader } = await start(3);
    const led = () => [0, 1, 2, 3].filter((group) => cluster.leaderOf(group) === leader);
    const engine = cluster.replica(leader, 1).engine as SimEngine;
    engine.stall();
    await writeFor(leader, 9_000);
    expect([causesOf(leader), led()]).toEqual([['disk_stalled'], []]);
    const { term } = cluster.replica(leader, 1);
    await run(60_000);
    expect(cluster.replica(leader, 1).term).toBe(term);
    engine.resume();
    await cluster.untilHealthy();
    await cluster.until(() => led().includes(1), 'the leadership to return');
  });

  it('keeps its leaderships and stays in load balancers if all disks are slow', async () => {
    const { leader } = await start();
    const { term } = cluster.replica(leader, 1);
    for (const id of NODES) setSyncMs(id, 1_500);
    await writeFor(leader, 20_000);
    expect(NODES.map((id) => causesOf(id))).toEqual(NODES.map(() => ['disk_slow']));
    expect(cluster.replica(leader, 1).term).toBe(term);
    expect(failing(leader).map(({ name }) => name)).toEqual(['controller', 's1']);
    for (const id of NODES) setSyncMs(id, 1);
    await cluster.untilHealthy();
  });

  it('is reported if a replica hears no leader, although heartbeats arrive', async () => {
    const { follower, other } = await start();
    vi.spyOn(cluster.replica(follower, 1), 'step').mockReturnValue();
    await untilCause(follower, 'no_leader', 5_000);
    expect((await status(other)).health).toContain(
      `${follower} is degraded: replica has no contact with a leader (s1)`,
    );
  });

  it('does not get a leadership back for as long as one of its links is broken', async () => {
    await start(3);
    await run(15_000);
    cluster.isolate('n1', ['n2']);
    const leaders = () => [1, 2, 3].map((group) => `${cluster.leaderOf(group)} ${cluster.replica('n3', group).term}`);
    await run(15_000);
    const settled = leaders();
    expect(settled.filter((leader) => leader.startsWith('n3')).length).toBeGreaterThan(1);
    await run(90_000);
    expect(leaders()).toEqual(settled);
  });

  it('is not ready after a restart until it has caught up, and is reported if that takes long', async () => {
    const { leader, follower } = await start();
    cluster.kill(follower);
    await cluster.put(leader, 'a', 'new');
    await cluster.start(follower);
    const replica = cluster.replica(follower, 1);
    const step = replica.step.bind(replica);
    const dropEntries = vi.spyOn(replica, 'step').mockImplementation((from, message) => {
      if (!hasEntries(message)) step(from, message);
    });
    await run(1_500);
    expect(failing(follower)).toEqual([{ name: 's1', ok: false, detail: 'catching up' }]);
    await untilCause(follower, 'lagging', 4_000);
    dropEntries.mockRestore();
    await cluster.untilHealthy();
  });

  it('fails once its disk has stalled for the configured time', async () => {
    const { leader } = await start(1, 10_000);
    setSyncMs(leader, FOREVER_MS);
    void cluster.send(leader, put('a', 'new'));
    expect(await cluster.until(() => cluster.errors.length > 0, 'the failure')).toBeCloseTo(10_000, -3);
    expect(cluster.errors).toEqual([expect.stringContaining(`${leader} fatal: DiskStalledError`)]);
  });

  it('hands over its leaderships but does not fail if its disk is full', async () => {
    const { leader } = await start(1, 2_000);
    cluster.machine(leader).disk.limitTo(0);
    // A little later, the node gives up its replica of the shard. Its remaining writes may then fit, which ends the problem.
    await writeFor(leader, 5_000);
    expect(causesOf(leader)).toEqual(['disk_full']);
    expect([0, 1].map((group) => cluster.leaderOf(group))).not.toContain(leader);
    await writeFor(leader, 5_000);
    expect(cluster.errors).toEqual([]);
  });
});

it('reports nothing for a pause, a clock jump, an election, a new member or a reshard', async () => {
  const { leader, follower, other } = await start(1, 2_000);
  const watch = await TestWatch.open(cluster, other, 'key=a');
  setSyncMs(follower, 200);
  await cluster.put(leader, 'a', 'new');
  cluster.machine(follower).clock!.pause();
  await run(30_000);
  cluster.machine(follower).clock!.resume();
  await writeFor(leader, 2_000);
  setSyncMs(follower, 1);
  for (const id of NODES) cluster.machine(id).clock!.jumpWall(60_000);
  await writeFor(leader, 5_000);
  cluster.machine(leader).clock!.pause();
  await writeFor(other, 8_000);
  cluster.machine(leader).clock!.resume();
  await cluster.join('n4', ['n1']);
  await reshard(cluster, 4);
  await run(10_000);
  await cluster.put(other, 'a', 'last');
  expect(await watch.read(2)).toEqual(['a=new', 'a=last']);
  expect([degradations(), cluster.errors]).toEqual([[], []]);
});

it('reports nothing if every node is so busy that its messages are seconds late', async () => {
  const { leader } = await start(3, 2_000);
  for (let i = 0; i < 40; i++) {
    void cluster.send(leader, put(`k${i}`, 'v'));
    for (const id of NODES) cluster.machine(id).clock!.pause();
    await run(1_200);
    for (const id of NODES) cluster.machine(id).clock!.resume();
    await run(20);
  }
  expect([degradations(), cluster.errors]).toEqual([[], []]);
});

it.each([
  ['follower', 0],
  ['leader', 2_500],
] as const)('ends a watch on a partitioned %s without sending progress', async (role, afterMs) => {
  const node = (await start())[role];
  const watch = await TestWatch.open(cluster, node, 'key=a');
  await run(afterMs);
  cluster.isolate(node);
  const startMs = cluster.scheduler.nowMs;
  expect(await watch.next('error')).toMatchObject({ code: 'unavailable', retryable: true });
  for (const query of ['key=a', `key=a&cursor=${watch.cursor}`])
    expect(await rejection(cluster, node, query)).toMatchObject({ status: 503 });
  expect(cluster.scheduler.nowMs - startMs).toBeLessThan(4_500);
  expect(watch.events.map(({ event }) => event)).toEqual(['synced', 'error']);
});
