/** Tests linearizable reads on leaders and followers, across failures and leader changes. */
import { describe, expect, it, vi } from 'vitest';
import { index } from '../../../../src/raft/core/index.ts';
import { PendingReads } from '../../../../src/raft/runtime/read/pending-reads.ts';
import { ReadBudget } from '../../../../src/raft/runtime/read/read-budget.ts';
import { World, type WorldNode } from '../world.ts';

const register = (node: WorldNode, name: string) => node.read((machine) => machine.register(name));

describe('a read', () => {
  it('sees all previously acknowledged writes on every replica', async () => {
    const world = await World.ready('reads');
    for (let i = 0; i < 20; i++) {
      await world.put([`x=${i}`]);
      const reads = world.nodes.map((node) => register(node, 'x'));
      await world.until(() => reads.every(({ value }) => value !== null));
      expect(reads.map(({ value }) => value)).toEqual([`${i}`, `${i}`, `${i}`]);
    }
    await world.end();
  });

  it('succeeds when the round trip exceeds several heartbeats', async () => {
    const world = await World.ready('slow line', { heartbeatMs: 20, electionTimeoutMs: 2000 });
    await world.put(['x=1']);
    world.network.setFaults({ delayMinMs: 60, delayMaxMs: 70 });
    const reads = world.nodes.map((node) => register(node, 'x'));
    await world.until(() => reads.every(({ value }) => value === '1'), 2000);
    await world.end();
  });

  it('that throws stops the replica and is rejected with the rest of its batch', async () => {
    const world = await World.ready('unreadable');
    const n1 = world.nodes[0]!;
    await world.put(['x=1']);
    const before = register(n1, 'x');
    const unreadable = n1.read(() => {
      throw Object.assign(new Error('a block cannot be decoded'), { code: 'ENGINE_CORRUPT' });
    });
    const behind = [register(n1, 'x'), register(n1, 'x')];
    await world.until(() => n1.replica.failure !== null);
    expect(n1.replica.failure).toBe('a block cannot be decoded');
    expect(before).toEqual({ value: '1', rejected: false });
    for (const read of [unreadable, ...behind]) expect(read).toEqual({ value: null, rejected: true });
    await world.put(['x=2']);
    await world.end();
  });

  it('that reports corruption completes, and the rest of its batch is rejected', async () => {
    const world = await World.ready('reported');
    const n1 = world.nodes[0]!;
    await world.put(['x=1']);
    const reporting = n1.read(() => {
      n1.replica.reportReadError(new Error('corrupt'));
      return 'reported';
    });
    const behind = [register(n1, 'x'), register(n1, 'x')];
    await world.until(() => n1.replica.failure !== null);
    expect(reporting).toEqual({ value: 'reported', rejected: false });
    for (const read of behind) expect(read).toEqual({ value: null, rejected: true });
    await world.end();
  });

  it('is retried under 50% packet loss', async () => {
    const world = await World.ready('loss');
    await world.put(['x=1']);
    world.network.setFaults({ loss: 0.5 });
    const reads = world.nodes.flatMap((node) => [register(node, 'x'), register(node, 'x')]);
    await world.until(() => reads.every(({ value }) => value === '1'));
    await world.end();
  });

  it('on a deposed leader waits for the new leader', async () => {
    const world = await World.ready('deposed');
    const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
    await world.put(['x=1']);
    world.network.split(['n1'], ['n2', 'n3']);
    const early = register(n1, 'x');
    await world.until(() => n2.replica.isReadyLeader || n3.replica.isReadyLeader);
    const leader = n2.replica.isReadyLeader ? n2 : n3;
    const pending = leader.propose('x=2');
    await world.until(() => pending.outcome !== null);
    const late = register(n1, 'x');
    await world.scheduler.runFor(3000);
    expect([early, late]).toEqual([
      { value: null, rejected: false },
      { value: null, rejected: false },
    ]);
    world.network.heal();
    await world.until(() => early.value !== null && late.value !== null);
    expect([early.value, late.value]).toEqual(['2', '2']);
    await world.end();
  });

  it('is not stale after a leader pause at any step', { tags: 'slow' }, async () => {
    for (let step = 0; step < 25; step++) {
      const world = await World.ready(`pause ${step}`);
      const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
      await world.put(['x=1']);
      const during = register(n1, 'x');
      let left = step;
      await world.scheduler.runWhile(() => left-- > 0);
      n1.proc!.clock.pause();
      await world.until(() => n2.replica.isReadyLeader || n3.replica.isReadyLeader);
      const pending = (n2.replica.isReadyLeader ? n2 : n3).propose('x=2');
      await world.until(() => pending.outcome !== null);
      n1.proc!.clock.resume();
      const after = register(n1, 'x');
      await world.until(() => during.value !== null && after.value !== null);
      expect(after.value).toBe('2');
      expect(['1', '2']).toContain(during.value);
      await world.end();
    }
  });

  it('is not stale while a snapshot is installed', { tags: 'slow' }, async () => {
    const world = await World.ready('switch', { snapshotLogBytes: 5_000 });
    const n3 = world.nodes[2]!;
    await world.put(['x=0']);
    n3.crash();
    await world.put(Array.from({ length: 20 }, (_, i) => `x=${i}${' '.repeat(1000)}`));
    await world.until(() => world.leader!.replica.retainedBytes === 0);
    n3.engineDelayMs = () => 2;
    await world.run(n3.start());
    let acknowledged = 19;
    let served = 0;
    for (let i = 20; i < 200; i++) {
      const pending = world.leader!.propose(`x=${i}`);
      const atLeast = acknowledged;
      n3.replica.read({
        ready: () => {
          served++;
          expect(Number.parseInt(n3.chain.register('x') ?? '-1', 10)).toBeGreaterThanOrEqual(atLeast);
        },
        rejected: () => expect.unreachable(),
      });
      await world.scheduler.runFor(2);
      if (pending.outcome?.kind === 'applied') acknowledged = i;
    }
    await world.until(() => served === 180);
    expect(n3.events.some((event) => event.includes('restored from a snapshot'))).toBe(true);
    await world.end();
  });

  it('is not blocked by a saturated engine once its index is applied', { tags: 'slow' }, async () => {
    const READ_MS = 5;
    const world = await World.ready('slow engine');
    const n1 = world.nodes[0]!;
    await world.put(['x=1']);
    n1.engineDelayMs = (operation) => (operation === 'write' ? 30_000 : 0.2);
    // Saturate the write buffer, so that nothing more is applied for 30 s.
    await world.put(Array.from({ length: 22 }, (_, i) => `k${i}=${'y'.repeat(800_000)}`));
    const clock = n1.proc!.clock;
    const nowMs = clock.monotonicMs.bind(clock);
    let busyMs = 0;
    vi.spyOn(clock, 'monotonicMs').mockImplementation(() => nowMs() + busyMs);
    vi.spyOn(clock, 'soon').mockImplementation((run) => void clock.after(READ_MS, run));
    const reads = Array.from({ length: 40 }, () =>
      n1.read((machine) => {
        busyMs += READ_MS;
        return machine.register('x');
      }),
    );
    const write = n1.propose('x=2');
    await world.scheduler.runFor(2_000);
    expect(n1.replica.commit).toBeGreaterThan(n1.replica.applied);
    expect(write.outcome).toBeNull();
    expect(reads.filter(({ value }) => value === '1')).toHaveLength(reads.length);
    await world.end();
  });

  it('is rejected if the queue is full or the replica stops', async () => {
    const world = await World.ready('many');
    const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
    world.network.split(['n1'], ['n2'], ['n3']);
    let rejected = 0;
    const waiter = { ready: () => expect.unreachable(), rejected: () => rejected++ };
    for (let i = 0; i < 70_000; i++) n1.replica.read(waiter);
    expect(rejected).toBe(70_000 - 65_536);
    await world.scheduler.runFor(2000);
    await world.run(n1.stop());
    expect(rejected).toBe(70_000);
    expect(n2.fatals.concat(n3.fatals)).toEqual([]);
    await world.end();
  });
});

it('spreads slow reads over several turns, in order', () => {
  const ANSWER_MS = 3;
  let nowMs = 0;
  let turns = 0;
  let scheduled = true;
  const time = new ReadBudget({ monotonicMs: () => nowMs });
  const reads = new PendingReads(time, () => {
    scheduled = true;
  });
  const answered: number[] = [];
  for (let i = 0; i < 600; i++) {
    const ready = (): void => {
      nowMs += ANSWER_MS;
      answered.push(i);
    };
    reads.add({ ready, rejected: () => expect.fail('unexpected rejection') });
  }
  while (scheduled) {
    scheduled = false;
    turns++;
    const beganMs = nowMs;
    time.reset();
    reads.requestIndex(() => true);
    reads.onReadStates([{ context: 1, index: index(1) }]);
    // The Ready loop calls this several times per turn.
    reads.applied(index(1));
    reads.applied(index(1));
    expect(nowMs - beganMs).toBeLessThan(30);
  }
  expect(turns).toBeGreaterThan(50);
  expect(answered).toEqual([...Array(600).keys()]);
});

it('shares the read budget fairly between groups', { tags: 'slow' }, async () => {
  const [GROUPS, READS, READ_MS] = [60, 10, 5];
  const world = await World.ready('many groups');
  const { host, proc } = world.nodes[0]!;
  const members = world.nodes.map((node, i) => ({ id: i + 1, node: node.id }));
  const groups = Array.from({ length: GROUPS }, (_, i) => 100 + i);
  for (const [i, node] of world.nodes.entries()) {
    await world.run(Promise.all(groups.map((group) => node.host.create(group, i + 1, members, i === 0))));
  }
  await world.until(() => groups.every((group) => host.get(group)!.isReadyLeader));

  // Make each turn last as long as the reads it serves.
  const { clock } = proc!;
  const nowMs = clock.monotonicMs.bind(clock);
  let [turnMs, longestMs, idleFromMs] = [0, 0, 0];
  clock.monotonicMs = () => nowMs() + turnMs;
  clock.soon = (run) =>
    void clock.after(Math.max(0, idleFromMs - nowMs()), () => {
      if (nowMs() < idleFromMs) return clock.soon(run);
      run();
      idleFromMs = nowMs() + turnMs;
      longestMs = Math.max(longestMs, turnMs);
      turnMs = 0;
    });
  const read = (group: number, answered: () => void): void => {
    const ready = (): void => {
      turnMs += READ_MS;
      answered();
    };
    host.get(group)!.read({ ready, rejected: () => expect.unreachable() });
  };
  // The first group is read continuously.
  const [busiest, ...others] = groups as [number, ...number[]];
  const askAgain = (): void => read(busiest, askAgain);
  for (let i = 0; i < READS; i++) read(busiest, askAgain);
  let waiting = others.length * READS;
  for (const group of others) for (let i = 0; i < READS; i++) read(group, () => waiting--);
  await world.until(() => waiting === 0, 2 * GROUPS * READS * READ_MS);
  expect(longestMs).toBeLessThan(world.settings.heartbeatMs);
});
