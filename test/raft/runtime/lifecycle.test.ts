/** Tests creating and removing groups, closing a host, and engine failures. */
import { describe, expect, it } from 'vitest';
import { GROUP, World } from './world.ts';

const MEMBERS = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));

describe('create and remove', () => {
  it('delete a group permanently', async () => {
    const world = await World.ready('remove');
    await world.put(['a=1']);
    for (const node of world.nodes) await world.run(node.host.remove(GROUP));
    for (const node of world.nodes) {
      expect(node.host.has(GROUP)).toBe(false);
      expect(await node.engines.list()).toEqual([]);
      node.crash();
      await world.run(node.start());
      expect(node.host.has(GROUP)).toBe(false);
    }
    await world.create(world.nodes);
    await world.elected();
    await world.put(['b=1']);
    await world.end();
  });

  it('are safe to call concurrently for one group', async () => {
    const world = new World('races');
    const n1 = world.nodes[0]!;
    await world.run(n1.start());
    const create = () => n1.host.create(GROUP, 1, MEMBERS, true);
    await world.run(Promise.all([create(), create(), n1.host.remove(GROUP), create()]));
    expect(n1.host.groups()).toEqual([GROUP]);
    expect(await n1.engines.list()).toHaveLength(1);
    await world.run(Promise.all([n1.host.remove(GROUP), create(), n1.host.remove(GROUP)]));
    expect(n1.host.groups()).toEqual([]);
    expect(await n1.engines.list()).toEqual([]);
    await world.end();
  });

  it('do not accumulate engines across failed attempts', async () => {
    const world = new World('no handles');
    const n1 = world.nodes[0]!;
    await world.run(n1.start());
    n1.machine = {
      beforeOpen: () => {
        throw new Error('too many open files');
      },
    };
    for (let attempt = 0; attempt < 5; attempt++) {
      await expect(world.run(n1.host.create(GROUP, 1, MEMBERS, true))).rejects.toThrow('too many open files');
    }
    expect((await n1.engines.list()).length).toBeLessThan(2);
    n1.machine = {};
    await world.run(n1.host.create(GROUP, 1, MEMBERS, true));
    expect(await n1.engines.list()).toHaveLength(1);
    await world.end();
  });

  it('can be interrupted by close at any step', async () => {
    for (let step = 0; step < 30; step++) {
      const world = new World(`cut ${step}`);
      const n1 = world.nodes[0]!;
      await world.run(n1.start());
      if (step % 2 === 1) await world.run(n1.host.create(GROUP, 1, MEMBERS, true));
      const work = step % 2 === 1 ? n1.host.remove(GROUP) : n1.host.create(GROUP, 1, MEMBERS, true);
      let left = step >> 1;
      await world.scheduler.runWhile(() => left-- > 0);
      await world.run(n1.stop());
      await world.run(work);
      await world.run(n1.start());
      expect(await n1.engines.list()).toHaveLength(n1.host.groups().length);
      await world.end();
    }
  });
});

describe('close', () => {
  it('completes all waiters and closes all engines at any step', { tags: 'slow' }, async () => {
    for (let step = 0; step < 40; step++) {
      const world = await World.ready(`close ${step}`, { snapshotLogBytes: 500 });
      const pending = world.nodes.flatMap((node) =>
        Array.from({ length: 20 }, (_, i) => node.propose(`k${i}=${'x'.repeat(100)}`)),
      );
      const reads = world.nodes.map((node) => node.read((machine) => machine.count));
      let left = step * 2;
      await world.scheduler.runWhile(() => left-- > 0);
      const settled = world.nodes.map((node) => node.replica.settled());
      for (const node of world.nodes) await world.run(node.stop());
      expect(pending.every(({ outcome }) => outcome !== null)).toBe(true);
      expect(reads.every(({ value, rejected }) => rejected || value !== null)).toBe(true);
      await world.run(Promise.all(settled));
      for (const node of world.nodes) await world.run(node.start());
      await world.elected();
      await world.converged();
      await world.end();
    }
  });

  it('does not wait for space on a full disk', async () => {
    const world = await World.ready('full');
    const n1 = world.nodes[0]!;
    n1.disk.limitTo(n1.disk.usedBytes());
    const pending = Array.from({ length: 100 }, (_, i) => n1.propose(`k${i}=${'x'.repeat(1000)}`));
    await world.until(() => n1.proc!.log.full);
    await world.run(n1.host.close(), 1000);
    expect(pending.every(({ outcome }) => outcome?.kind === 'unknown' || outcome?.kind === 'rejected')).toBe(true);
  });

  it('resolves pending and later calls to settled', async () => {
    const world = await World.ready('settled');
    const n1 = world.nodes[0]!;
    const replica = n1.replica;
    n1.engineDelayMs = (operation) => (operation === 'write' ? 1000 : 0.2);
    const pending = n1.propose('a=1');
    await world.until(() => pending.outcome !== null);
    const early = replica.settled();
    await world.run(n1.stop());
    await world.run(Promise.all([early, replica.settled()]), 100);
    await world.end();
  });
});

describe('a failing engine', () => {
  it('stops the node when a write fails', async () => {
    const world = await World.ready('write fails');
    const n2 = world.nodes[1]!;
    n2.engines.failWrites((await n2.engines.list())[0]!, new Error('EIO: i/o error'));
    await world.put(['a=1']);
    await world.until(() => n2.fatals.length > 0);
    expect(n2.fatals.map((error) => error.message)).toEqual(['EIO: i/o error']);
  });
});
