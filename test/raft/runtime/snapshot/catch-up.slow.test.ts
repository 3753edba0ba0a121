/** Tests that a follower catches up while writes continue, and what the leader does if it cannot. */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import type { GroupId, RaftSettings } from '../../../../src/raft/index.ts';
import { slowLink } from '../../../support/transport/slow-link.ts';
import { ChainMachine } from '../chain-machine.ts';
import { GROUP, World, type WorldNode } from '../world.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const LOG_BYTES = 32 * KIB;
const STATE_BYTES = 2 * MIB;
const KEYS = 128;
const LINK_BYTES_PER_S = 512 * KIB;
const SETTINGS: Partial<RaftSettings> = {
  heartbeatMs: 100,
  electionTimeoutMs: 1_000,
  snapshotLogBytes: LOG_BYTES,
  catchUpLogBytes: 0,
  maxInflightBytes: MIB,
  maxMessageBytes: 64 * KIB,
};

class SizedMachine extends ChainMachine {
  sizeBytes(): number {
    return STATE_BYTES;
  }
}

const countOf = (node: WorldNode, text: string): number => node.events.filter((event) => event.includes(text)).length;

/** Groups of 2 MiB each, led by n1. n3 has missed all of it unless it `staysUp`. */
async function setUp({ groupCount = 1, staysUp = false } = {}) {
  const world = new World('catch-up', SETTINGS);
  const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
  const groups = Array.from({ length: groupCount }, (_, i) => GROUP + i);
  const members = world.nodes.map((node, i) => ({ id: i + 1, node: node.id }));
  for (const node of world.nodes) {
    node.newMachine = () => new SizedMachine();
    await world.run(node.start());
  }
  for (const group of groups)
    await world.run(Promise.all(world.nodes.map((node, i) => node.host.create(group, i + 1, members, i === 0))));
  await world.until(() => groups.every((group) => n1.host.get(group)!.isReadyLeader));
  if (!staysUp) n3.crash();
  await world.scheduler.runFor(2_000);

  const leaderOf = (group: GroupId) => world.running.map(({ host }) => host.get(group)!).find((one) => one.isLeader);
  const stats = { writes: 0, rejected: 0, slowestMs: 0, logBytes: 0, retainedBytes: 0 };
  const write = (valueBytes: number): void => {
    const leader = leaderOf(groups[stats.writes % groupCount]!);
    const key = `${valueBytes}/${Math.floor(stats.writes++ / groupCount) % KEYS}`;
    const sentMs = world.scheduler.nowMs;
    leader?.propose(Buffer.from(`${key}=`.padEnd(valueBytes, 'x')), {
      applied: () => (stats.slowestMs = Math.max(stats.slowestMs, world.scheduler.nowMs - sentMs)),
      rejected: () => stats.rejected++,
      unknown: () => undefined,
    });
    stats.logBytes = Math.max(stats.logBytes, leader?.logBytes ?? 0);
    stats.retainedBytes = Math.max(stats.retainedBytes, leader?.retainedBytes ?? 0);
  };
  while (stats.writes < groupCount * KEYS) {
    write(STATE_BYTES / KEYS);
    await world.scheduler.runFor(5);
  }
  await world.scheduler.runFor(100);
  if (!staysUp) await world.run(n3.start());

  /** Writes at a fixed rate until `isDone`. Returns false if `forMs` pass first. */
  const writeUntil = async (
    bytesPerS: number,
    forMs: number,
    isDone = () => false,
    valueBytes = STATE_BYTES / KEYS,
  ) => {
    const stepMs = Math.max(20, (1000 * valueBytes) / bytesPerS);
    for (const endMs = world.scheduler.nowMs + forMs; !isDone(); await world.scheduler.runFor(stepMs)) {
      if (world.scheduler.nowMs >= endMs) return false;
      for (let i = Math.round((bytesPerS * stepMs) / 1000 / valueBytes); i > 0; i--) write(valueBytes);
    }
    return true;
  };
  const isCaughtUp = (): boolean =>
    groups.every((group) => n3.host.get(group)!.applied >= (leaderOf(group)?.commit ?? Number.POSITIVE_INFINITY));
  const slowDown = (node: WorldNode) => slowLink(node.proc!.transport, node.proc!.clock, LINK_BYTES_PER_S, ['n3']);
  const end = async (): Promise<void> => {
    await world.converged();
    await world.until(() => groups.every((group) => leaderOf(group)!.retainedBytes === 0));
    await world.end();
  };
  const snapshots = (): number => countOf(n1, 'sending a snapshot') + countOf(n2, 'sending a snapshot');
  return { world, n1, n2, n3, stats, writeUntil, isCaughtUp, slowDown, snapshots, end };
}

describe('a follower catches up while writes continue', () => {
  it.each([
    ['a quarter', 128 * KIB, undefined],
    ['three quarters', 384 * KIB, undefined],
    ['small entries and a quarter', 100 * KIB, 100],
  ])('with %s of its link taken by the writes', async (_, bytesPerS, valueBytes) => {
    const { n1, stats, writeUntil, isCaughtUp, slowDown, snapshots, end } = await setUp();
    slowDown(n1);
    expect(await writeUntil(bytesPerS, 40_000, isCaughtUp, valueBytes)).toBe(true);
    expect(snapshots()).toBe(1);
    expect(stats.retainedBytes).toBeGreaterThan(10 * LOG_BYTES);
    expect(stats.logBytes).toBeLessThan(4 * LOG_BYTES);
    expect(stats.rejected).toBe(0);
    await end();
  });

  it('in many groups that share the link, with one snapshot each', async () => {
    const { n1, writeUntil, isCaughtUp, slowDown, snapshots, end } = await setUp({ groupCount: 8 });
    slowDown(n1);
    expect(await writeUntil(128 * KIB, 120_000, isCaughtUp)).toBe(true);
    expect(snapshots()).toBe(8);
    await end();
  });

  it('with a slow disk', async () => {
    const { n3, writeUntil, isCaughtUp, snapshots, end } = await setUp();
    n3.engineDelayMs = (operation) => (operation === 'write' ? 400 : 0.2);
    n3.proc!.log.setSyncLatency(50, 100);
    expect(await writeUntil(128 * KIB, 20_000, isCaughtUp)).toBe(true);
    expect(snapshots()).toBe(1);
    await end();
  });

  it('without a snapshot, after a burst that its link could not carry', async () => {
    const { n1, stats, writeUntil, isCaughtUp, slowDown, snapshots, end } = await setUp({ staysUp: true });
    slowDown(n1);
    await writeUntil(4 * LINK_BYTES_PER_S, 2_000);
    expect(await writeUntil(128 * KIB, 20_000, isCaughtUp)).toBe(true);
    expect(snapshots()).toBe(0);
    expect(stats.retainedBytes).toBeGreaterThan(2 * MIB);
    await end();
  });

  it.each(['the transfer', 'the catch-up'])('if the leader restarts during %s', async (phase) => {
    const { world, n1, n2, n3, writeUntil, isCaughtUp, slowDown, snapshots, end } = await setUp();
    for (const node of [n1, n2]) slowDown(node);
    await writeUntil(256 * KIB, phase === 'the transfer' ? 2_000 : 20_000, () => countOf(n3, 'restored') > 0);
    expect(n1.replica.retainedBytes).toBeGreaterThan(0);
    n1.crash();
    await world.run(n1.start());
    slowDown(n1);
    expect(n1.replica.logBytes).toBeLessThan(4 * LOG_BYTES);
    expect(await writeUntil(256 * KIB, 30_000, isCaughtUp)).toBe(true);
    expect(snapshots()).toBe(2);
    await end();
  });

  it('with one snapshot, although it is silent for a while just as that begins', async () => {
    const { world, n1, n3, writeUntil, isCaughtUp, snapshots, end } = await setUp();
    n1.onSnapshotFrame = () => false;
    await world.until(() => snapshots() === 1);
    world.network.isolate(n3.id, world.nodes);
    await writeUntil(128 * KIB, 3_000);
    world.network.heal();
    n1.onSnapshotFrame = () => true;
    expect(await writeUntil(128 * KIB, 20_000, isCaughtUp)).toBe(true);
    expect(snapshots()).toBe(1);
    await end();
  });

  it('without another snapshot, if it restarts during the catch-up', async () => {
    const { world, n1, n3, writeUntil, isCaughtUp, slowDown, snapshots, end } = await setUp();
    slowDown(n1);
    await writeUntil(256 * KIB, 20_000, () => countOf(n3, 'restored') > 0);
    n3.crash('kill');
    await writeUntil(256 * KIB, 3_000);
    await world.run(n3.start());
    expect(await writeUntil(256 * KIB, 30_000, isCaughtUp)).toBe(true);
    expect(snapshots()).toBe(1);
    await end();
  });
});

describe('a follower that cannot catch up', () => {
  it('is reported, gets few snapshots, does not slow the writers, and catches up once they slow down', async () => {
    const { n1, stats, writeUntil, isCaughtUp, slowDown, snapshots, end } = await setUp();
    slowDown(n1);
    await writeUntil(3 * LINK_BYTES_PER_S, 40_000);
    expect(snapshots()).toBe(2);
    expect(countOf(n1, 'n3 cannot catch up from the log: writes arrive faster')).toBe(2);
    expect(stats.retainedBytes).toBeLessThan(2.5 * STATE_BYTES);
    expect(stats.rejected).toBe(0);
    expect(stats.slowestMs).toBeLessThan(50);
    expect(await writeUntil(128 * KIB, 12_000, isCaughtUp)).toBe(true);
    await end();
  });

  it('gets a snapshot without the pause once the group needs it for a majority', async () => {
    const { n1, n2, writeUntil, slowDown, snapshots } = await setUp();
    slowDown(n1);
    await writeUntil(3 * LINK_BYTES_PER_S, 20_000, () => countOf(n1, 'cannot catch up') > 0);
    n2.crash();
    expect(await writeUntil(3 * LINK_BYTES_PER_S, 5_000, () => snapshots() === 2)).toBe(true);
  });

  it.each([
    ['dies', 17_000, (n3: WorldNode) => n3.crash()],
    ['stalls', 122_000, (n3: WorldNode) => n3.proc!.log.setSyncLatency(1e6, 1e6)],
  ])('no longer holds the log if it %s halfway', async (_, withinMs, fail) => {
    const { n1, n3, writeUntil, slowDown } = await setUp();
    slowDown(n1);
    await writeUntil(256 * KIB, 20_000, () => countOf(n3, 'restored') > 0);
    await writeUntil(256 * KIB, 500);
    fail(n3);
    expect(n1.proc!.log.stats().bytes).toBeGreaterThan(MIB / 2);
    expect(await writeUntil(4 * KIB, withinMs, () => n1.replica.retainedBytes === 0, KIB)).toBe(true);
    await writeUntil(256 * KIB, 500);
    expect(n1.proc!.log.stats().bytes).toBeLessThan(MIB / 4);
  });

  it("gets another snapshot if the leader's disk was short of space", async () => {
    const { n1, writeUntil, isCaughtUp, slowDown, snapshots, end } = await setUp();
    slowDown(n1);
    n1.disk.lowOnSpaceWhile((reserveShare) => reserveShare > 2);
    expect(await writeUntil(128 * KIB, 20_000, () => countOf(n1, 'short of space') > 0)).toBe(true);
    expect(n1.proc!.log.stats().bytes).toBeLessThan(MIB / 4);
    n1.disk.lowOnSpaceWhile(() => false);
    expect(await writeUntil(128 * KIB, 30_000, isCaughtUp)).toBe(true);
    expect(snapshots()).toBe(2);
    await end();
  });

  it('queues few entries, even uncommitted ones, while its engine delays writes', async () => {
    const { n2, n3, writeUntil } = await setUp({ staysUp: true });
    n2.crash();
    Object.assign(n3.replica.engine, { delaysWrites: true });
    n3.engineDelayMs = (operation) => (operation === 'write' ? 1_000 : 0.2);
    await writeUntil(3 * MIB, 3_000);
    const queuedBytes = ((n3.replica.lastIndex - n3.replica.applied) * STATE_BYTES) / KEYS;
    // The limit of 1 MiB counts committed entries, and the commit index arrives up to two windows of 1 MiB late.
    expect(queuedBytes).toBeLessThan(3 * MIB);
  });

  it('queues few entries while it cannot apply them', async () => {
    const { world, n3, writeUntil } = await setUp({ staysUp: true });
    Object.assign(n3.chain, { prepare: () => new Promise(() => undefined) });
    // Its slow disk makes it lag, so the entries that it receives are already committed.
    n3.proc!.log.setSyncLatency(1_000, 1_000);
    await writeUntil(3 * MIB, 1_200);
    n3.proc!.log.setSyncLatency(1, 1);
    await world.scheduler.runFor(5_000);
    expect(n3.replica.logBytes).toBeLessThan(2.5 * MIB);
  });
});

describe('the leader of a large state', () => {
  async function withFollowerDownFor(downMs: number) {
    const size = vi.spyOn(SizedMachine.prototype, 'sizeBytes').mockReturnValue(1024 * MIB);
    onTestFinished(() => size.mockRestore());
    const run = await setUp({ staysUp: true });
    run.n3.crash();
    await run.writeUntil(16 * KIB, downMs);
    const { retainedBytes } = run.n1.replica;
    await run.world.run(run.n3.start());
    expect(await run.writeUntil(16 * KIB, 20_000, run.isCaughtUp)).toBe(true);
    expect(countOf(run.n1, 'cannot catch up')).toBe(0);
    await run.end();
    return { retainedBytes, snapshots: run.snapshots() };
  }

  it.each([10_000, 80_000])('sends no snapshot to a follower that was down for %i ms', async (downMs) => {
    expect((await withFollowerDownFor(downMs)).snapshots).toBe(0);
  });

  it('releases the entries of a follower that stays down', async () => {
    expect(await withFollowerDownFor(100_000)).toEqual({ retainedBytes: 0, snapshots: 1 });
  });
});
