/** A node that is much slower than its peers gives up its leaderships, and what must not count as such a node. */
import { describe, expect, it, vi } from 'vitest';
import type { Resource } from '../../../src/kv/cluster/peers/delay-meter.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { slowMachine } from '../../support/slow-machine.ts';

let cluster: SimCluster;
let latenciesMs: number[];
let failures: unknown[];

/** Starts a cluster in which one node leads both the shard and the controller, and clients that write through another. */
async function start(nodes = 3, clients = 1) {
  cluster = new SimCluster({ nodes, shards: 1 });
  for (const machine of cluster.machines.values()) {
    machine.resetEngines({});
    await cluster.start(machine.id);
  }
  await cluster.untilHealthy();
  await run(16_000);
  const leader = cluster.leaderOf(1)!;
  await cluster.chooseLeader(0, leader);
  const members = cluster.node(leader).maps.membersOf(1);
  const [follower, other] = members.filter((id) => id !== leader) as [string, string];
  [latenciesMs, failures] = [[], []];
  let keys = 0;
  const write = async (): Promise<void> => {
    const startMs = cluster.scheduler.nowMs;
    const outcome = await cluster.send(follower, put(`k${keys++}`, 'v'));
    if (outcome.kind === 'failed') failures.push(outcome.error);
    latenciesMs.push(cluster.scheduler.nowMs - startMs);
    cluster.scheduler.after(200, write);
  };
  for (let i = 0; i < clients; i++) void write();
  await run(8_000);
  return { leader, follower, other, members };
}

const run = (ms: number) => cluster.scheduler.runFor(ms);
const slow = (id: string, resource: Resource, ms: number) =>
  slowMachine(cluster.network, cluster.machine(id), resource, ms);
const leaders = () => [0, 1].map((group) => cluster.leaderOf(group));
const terms = () => [0, 1].map((group) => cluster.replica(cluster.leaderOf(group)!, group).term);
const reported = () => cluster.warnings.flatMap((text) => (text.includes('slower than') ? text.slice(0, 2) : []));
const status = async (id: string) => unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 5_000)));

async function expectStableLeaders(): Promise<void> {
  const before = terms();
  await run(40_000);
  expect(terms()).toEqual(before);
}

describe('a slow leader', () => {
  it.each([
    ['disk', 50, 1, 'a disk sync'],
    ['disk', 350, 1, 'a disk sync'],
    ['disk', 350, 8, 'a disk sync'],
    ['disk', 800, 1, 'a disk sync'],
    ['cpu', 100, 1, 'waiting for the CPU'],
    ['cpu', 300, 8, 'waiting for the CPU'],
    ['network', 100, 1, 'a network round trip'],
    ['network', 600, 8, 'a network round trip'],
    ['apply', 200, 1, 'applying entries'],
  ] as const)('gives way until it has recovered: %s, %i ms, %i clients', async (resource, ms, clients, text) => {
    const { leader, follower } = await start(3, clients);
    const recover = slow(leader, resource, ms);
    await run(10_000);
    expect(leaders()).not.toContain(leader);
    latenciesMs = [];
    await expectStableLeaders();
    expect(latenciesMs.sort((a, b) => a - b)[latenciesMs.length >> 1]).toBeLessThan(10);
    expect((await status(follower)).health).toMatch(RegExp(`${leader} is degraded: .*slower than its peers .${text}`));
    // At 800 ms, a write that waits for the previous sync takes over a second, which is also `disk_slow`.
    // Waits are measured in steps of 250 ms, so only two syncs that take less than 750 ms together never count as a second.
    expect(cluster.node(leader).admin.readiness().ready).toBe(ms < 800);
    recover();
    await cluster.until(() => cluster.leaderOf(1) === leader, 'the leadership to return', 25_000);
    expect((await status(follower)).health).toContain('3 healthy nodes');
    expect([[...new Set(reported())], failures]).toEqual([[leader], []]);
  });

  it.each([
    ['disk', 800, 2],
    ['cpu', 300, 2],
    ['disk', 400, 3],
    ['cpu', 300, 3],
  ] as const)('gives way to the only fast member: %s, %i ms, %i members', async (resource, ms, nodes) => {
    const { follower, members } = await start(nodes);
    for (const id of members) if (id !== follower) slow(id, resource, ms);
    await run(15_000);
    expect(leaders()).toEqual([follower, follower]);
    await expectStableLeaders();
    expect(reported()).not.toContain(follower);
    expect(failures).toEqual([]);
  });

  it('gives way if its predecessor was throttled until just before', async () => {
    await start();
    for (let i = 0; i < 2; i++) {
      const leader = cluster.leaderOf(1)!;
      const recover = slow(leader, 'cpu', 300);
      await run(10_000);
      expect(leaders()).not.toContain(leader);
      await run(10_000);
      recover();
    }
  });

  it('passes over a peer that reports no delays, and sends no cause that peers would reject', async () => {
    const { leader, follower, other } = await start();
    vi.spyOn(cluster.node(follower).health, 'report').mockReturnValue({});
    slow(leader, 'disk', 200);
    await run(10_000);
    expect(leaders()).toEqual([other, other]);
    expect(cluster.node(leader).health.report().problems).toBeUndefined();
  });
});

describe('leadership stays', () => {
  it.each([
    ['disk', 400, 3],
    ['disk', 800, 3],
    ['disk', 200, 5],
    ['cpu', 300, 3],
    ['network', 150, 3],
    ['apply', 200, 3],
  ] as const)('while all members slow down and recover: %s, %i ms, %i nodes', async (resource, ms, nodes) => {
    const { members } = await start(nodes, 3);
    const recoveries = members.map((id) => slow(id, resource, ms));
    await expectStableLeaders();
    for (const recover of recoveries) recover();
    await expectStableLeaders();
    expect(reported()).toEqual([]);
  });

  it.each(['disk', 'cpu'] as const)('after occasional long delays: %s', async (resource) => {
    const { leader } = await start();
    const before = terms();
    for (let i = 0; i < 8; i++) {
      const recover = slow(leader, resource, 700);
      await run(650);
      recover();
      await run(3_000);
    }
    expect([terms(), reported()]).toEqual([before, []]);
  });

  it('with a leader whose event loop is late because it is working', async () => {
    const { leader } = await start();
    slow(leader, 'cpu', 300);
    Object.defineProperty(cluster.machine(leader), 'cpuMs', { get: () => cluster.scheduler.nowMs });
    await expectStableLeaders();
    expect(reported()).toEqual([]);
  });

  it.each(['cpu', 'network'] as const)('after one attempt if any leader hits the same limit: %s', async (resource) => {
    await start();
    const before = terms()[1]!;
    let limited = { id: '', recover: () => {} };
    for (let i = 0; i < 2_000; i++) {
      const id = cluster.leaderOf(1) ?? limited.id;
      if (id !== limited.id) {
        limited.recover();
        limited = { id, recover: slow(id, resource, 200) };
      }
      await run(100);
    }
    // To a successor, and back to the preferred leader.
    expect(terms()[1]).toBe(before + 2);
  });
});
