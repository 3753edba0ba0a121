/** Tests that a stalled engine throttles writes instead of exhausting memory. */
import { describe, expect, it } from 'vitest';
import { World, type WorldNode } from './world.ts';

describe('a stalled engine', () => {
  const FAT = 'x'.repeat(100_000);
  /** Enough to saturate the write buffer. */
  const MANY = 400;

  it('makes a leader reject proposals until it recovers', async () => {
    const world = await World.ready('slow leader', { maxUncommittedBytes: 500_000 });
    const n1 = world.nodes[0]!;
    const name = (await n1.engines.list())[0]!;
    n1.engines.stall(name);
    let overloaded = 0;
    for (let i = 0; i < MANY; i++) {
      const pending = n1.propose(`k${i}=${FAT}`);
      await world.scheduler.runFor(10);
      if (pending.outcome?.kind === 'rejected') {
        expect(pending.outcome.reason).toBe('overloaded');
        overloaded++;
      }
    }
    expect(overloaded).toBeGreaterThan(100);
    n1.engines.resume(name);
    await world.converged();
    await world.put(['after=1']);
    await world.end();
  });

  it('on a majority throttles the leader without losing writes', async () => {
    const world = await World.ready('slow followers', { maxUncommittedBytes: 500_000 });
    const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
    const slow = [n2, n3];
    const names = await Promise.all(slow.map(async (node) => (await node.engines.list())[0]!));
    for (const [i, node] of slow.entries()) node.engines.stall(names[i]!);
    const pending: { outcome: { kind: string } | null }[] = [];
    for (let i = 0; i < MANY; i++) {
      pending.push(n1.propose(`k${i}=${FAT}`));
      await world.scheduler.runFor(10);
    }
    const rejected = pending.filter(({ outcome }) => outcome?.kind === 'rejected').length;
    expect(rejected).toBeGreaterThan(100);
    for (const node of slow) {
      const { lastIndex, applied } = node.replica.status();
      expect((lastIndex - applied) * FAT.length).toBeLessThan(5_000_000);
    }
    for (const [i, node] of slow.entries()) node.engines.resume(names[i]!);
    await world.converged();
    expect(n1.replica.isLeader).toBe(true);
    expect(n1.chain.count).toBe(pending.filter(({ outcome }) => outcome?.kind === 'applied').length);
    await world.end();
  });
});
