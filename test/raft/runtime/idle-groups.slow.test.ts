/** Counts the work done by idle groups. CPU time is too noisy to assert here; the idle benchmark measures it. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import { World } from './world.ts';

const GROUPS = Array.from({ length: 100 }, (_, i) => i + 1);
const MEMBERS = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));
const SECONDS = 10;
const MAX_MESSAGE_BYTES = 80;

/** Totals of all three nodes per heartbeat interval. */
interface IdleWork {
  /** Process wakeups: timers, turns and frame arrivals. */
  readonly events: number;
  readonly frames: number;
  readonly bytes: number;
  /** Replica turns. */
  readonly passes: number;
  /** Log appends and engine operations. */
  readonly diskOperations: number;
}

async function idleWork(): Promise<IdleWork> {
  const world = new World('idle');
  for (const node of world.nodes) await world.run(node.start());
  for (const group of GROUPS) {
    const create = world.nodes.map(({ host }, i) => host.create(group, i + 1, MEMBERS, group % 3 === i));
    await world.run(Promise.all(create));
  }
  const led = (group: number): boolean => world.nodes.some(({ host }) => host.get(group)?.isReadyLeader === true);
  await world.until(() => GROUPS.every(led));
  await world.scheduler.runFor(2_000);

  const steps = world.scheduler.steps;
  const sends = world.nodes.map(({ proc }) => vi.spyOn(proc!.transport, 'send'));
  const passes = world.nodes.flatMap(({ host }) => GROUPS.map((group) => vi.spyOn(host.get(group)!, 'runTurn')));
  const disks = world.nodes.flatMap((node) => [vi.spyOn(node.proc!.log, 'append'), vi.spyOn(node, 'engineDelayMs')]);
  await world.scheduler.runFor(SECONDS * 1_000);

  const heartbeats = (SECONDS * 1_000) / world.settings.heartbeatMs;
  const frames = sends.flatMap(({ mock }) => mock.calls.map(([, , frame]) => frame));
  const work = {
    events: (world.scheduler.steps - steps) / heartbeats,
    frames: frames.length / heartbeats,
    bytes: frames.reduce((sum, { length }) => sum + length, 0) / heartbeats,
    passes: passes.reduce((sum, { mock }) => sum + mock.calls.length, 0) / heartbeats,
    diskOperations: disks.reduce((sum, { mock }) => sum + mock.calls.length, 0) / heartbeats,
  };
  await world.end();
  return work;
}

// Vitest keeps every spy, and its calls, for as long as the process lives.
afterEach(() => {
  vi.clearAllMocks();
  vi.restoreAllMocks();
});

describe('a hundred idle groups on three nodes', () => {
  it('share frames and timers and do no disk I/O', async () => {
    const { events, frames, bytes, passes, diskOperations } = await idleWork();
    expect(diskOperations).toBe(0);
    // Three nodes with two peers each: one frame of heartbeats and one of responses.
    expect(frames).toBeLessThanOrEqual(2 * 3 * 2);
    // Each of the six ticks, and each frame that arrives, is followed by one turn at most.
    expect(events).toBeLessThanOrEqual(2 * (6 + frames));
    // Two heartbeats and two responses per group.
    expect(bytes).toBeLessThanOrEqual(GROUPS.length * 4 * MAX_MESSAGE_BYTES);
    // One turn on the leader and one on each follower.
    expect(passes).toBeLessThanOrEqual(GROUPS.length * (1 + 2));
  });
});
