/** Tests fairness between groups and catch-up traffic on saturated links. */
import { describe, expect, it } from 'vitest';
import { Channel } from '../../../src/raft/index.ts';
import { slowLink } from '../../support/transport/slow-link.ts';
import { World } from './world.ts';

const MIB = 1024 * 1024;
const QUIET = 100;
/** The production defaults. */
const PRODUCTION = {
  heartbeatMs: 100,
  electionTimeoutMs: 1_000,
  maxInflightMessages: 256,
  maxInflightBytes: 16 * MIB,
  maxMessageBytes: MIB,
  maxUncommittedBytes: 64 * MIB,
};

async function worldWith(seed: string, busy: number) {
  const world = await World.ready(seed, PRODUCTION);
  const members = world.nodes.map((node, i) => ({ id: i + 1, node: node.id }));
  const groups = [QUIET, ...Array.from({ length: busy }, (_, i) => QUIET + 1 + i)];
  for (const group of groups) {
    const made = world.nodes.map((node, i) => node.host.create(group, i + 1, members, i === 0));
    await world.run(Promise.all(made));
  }
  const leader = world.nodes[0]!;
  await world.until(() => groups.every((group) => leader.host.get(group)!.isReadyLeader));
  return { world, leader, busy: groups.slice(1) };
}

describe('a quiet group keeps its leader and its latency', () => {
  it.each([
    [1, 100],
    [5, 400],
  ])('while %i others write 1 MiB values over %i Mbit/s links', async (groups, mbit) => {
    const { world, leader, busy } = await worldWith('busy line', groups);
    const link = slowLink(leader.proc!.transport, leader.proc!.clock, (mbit * 1_000_000) / 8);
    const value = Buffer.alloc(MIB - 100, 'x');
    value.write('k=');
    let over = false;
    const write = (group: number): void => {
      const again = (): void => {
        if (!over) leader.proc!.clock.after(1, () => write(group));
      };
      leader.host.get(group)!.propose(value, { applied: again, rejected: again, unknown: again });
    };
    for (const group of busy) for (let i = 0; i < 24; i++) write(group);
    const quiet = leader.host.get(QUIET)!;
    const { term } = quiet;
    const took: number[] = [];
    const writeSmall = (): void => {
      const fromMs = world.scheduler.nowMs;
      const applied = (): void => {
        took.push(world.scheduler.nowMs - fromMs);
        leader.proc!.clock.after(50, writeSmall);
      };
      quiet.propose(Buffer.from('small=1'), { applied, rejected: () => undefined, unknown: () => undefined });
    };
    writeSmall();
    const seen = new Set<string>();
    const untilMs = world.scheduler.nowMs + 3_000;
    await world.until(() => {
      const followers = world.nodes.slice(1).map((node) => node.host.get(QUIET)!.leaderNode);
      seen.add(`led by n1: ${quiet.isLeader}, n2 and n3 know ${followers}, ${quiet.term - term} terms later`);
      return world.scheduler.nowMs >= untilMs;
    });
    over = true;
    expect
      .soft([...seen], `${link.rejected} frames rejected`)
      .toEqual(['led by n1: true, n2 and n3 know n1,n1, 0 terms later']);
    took.sort((a, b) => a - b);
    expect(took[Math.floor(took.length / 2)], took.map(Math.round).join(' ')).toBeLessThan(200);
  });
});

describe('a restarted follower', () => {
  it.each([
    [8, 4],
    [5, 20],
  ])('receives its backlog only once: %i groups of %i MiB', async (groups, mib) => {
    const { world, leader, busy } = await worldWith('away', groups);
    const n3 = world.nodes[2]!;
    n3.crash('kill');
    const value = Buffer.alloc(MIB - 100, 'x');
    value.write('k=');
    const lost = (): never => expect.unreachable();
    let applied = 0;
    for (const group of busy) {
      for (let i = 0; i < mib; i++) {
        leader.host.get(group)!.propose(value, { applied: () => applied++, rejected: lost, unknown: lost });
      }
    }
    await world.until(() => applied === groups * mib);
    const link = slowLink(leader.proc!.transport, leader.proc!.clock, 100_000_000 / 8, ['n3']);
    await world.run(n3.start());
    const fromMs = world.scheduler.nowMs;
    await world.until(() => busy.every((group) => n3.host.get(group)!.applied === leader.host.get(group)!.applied));
    const onceMs = (groups * mib * MIB * 8 * 1000) / 100_000_000;
    expect(world.scheduler.nowMs - fromMs).toBeLessThan(1.1 * onceMs + 500);
    expect(link.sentBytes[Channel.Raft]).toBeLessThan(1.05 * groups * mib * MIB);
  });
});
