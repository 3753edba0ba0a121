/** Tests a host whose disk is full while its peers have space. */
import { describe, expect, it } from 'vitest';
import { GROUP, World } from './world.ts';

const OTHER = 8;

describe('a leader whose disk is full', () => {
  it('steps down even if another group filled the disk', async () => {
    const world = await World.ready('two groups, one full disk');
    const members = world.nodes.map((node, i) => ({ id: i + 1, node: node.id }));
    await world.run(Promise.all(members.map(({ id }, i) => world.nodes[i]!.host.create(OTHER, id, members, id === 1))));
    const ledOther = () =>
      world.nodes.map(({ host }) => host.get(OTHER)).find((replica) => replica?.isReadyLeader === true);
    await world.until(() => ledOther() !== undefined);
    const n1 = world.nodes[0]!;
    expect([world.leader, ledOther()]).toEqual([n1, n1.host.get(OTHER)]);
    await world.scheduler.runFor(1_000);
    n1.disk.limitTo(n1.disk.usedBytes());
    for (let i = 0; i < 100; i++) n1.propose(`k${i}=${'x'.repeat(1_000)}`);
    await world.until(() => n1.proc!.log.full);
    await world.until(() => world.leader !== null && world.leader !== n1, 10_000);
    const answers: string[] = [];
    for (let i = 0; i < 10 && answers.at(-1) !== 'applied'; i++) {
      ledOther()?.propose(Buffer.from(`o${i}=1`), {
        applied: () => answers.push('applied'),
        rejected: (reason) => answers.push(reason),
        unknown: () => answers.push('unknown'),
      });
      await world.scheduler.runFor(1_000);
    }
    expect(answers.at(-1)).toBe('applied');
    expect(ledOther()).not.toBe(n1.host.get(OTHER));
  });
});

/** Adds a second group, led by n1, that writes continuously. */
async function besideABusyGroup(world: World): Promise<void> {
  const members = world.nodes.map((node, i) => ({ id: i + 1, node: node.id }));
  await world.run(Promise.all(members.map(({ id }, i) => world.nodes[i]!.host.create(OTHER, id, members, id === 1))));
  const n1 = world.nodes[0]!;
  await world.until(() => n1.host.get(OTHER)!.isReadyLeader);
  const propose = (): void => {
    if (n1.proc === null) return;
    const waiter = { applied: () => undefined, rejected: () => undefined, unknown: () => undefined };
    n1.host.get(OTHER)!.propose(Buffer.from('o=1'), waiter);
    n1.proc.clock.after(20, propose);
  };
  propose();
}

describe('a node that is out of disk space', () => {
  it.each([{ space: 'little' }, { space: 'none' }])(
    'removes a replica while other groups are blocked: $space',
    async ({ space }) => {
      const world = await World.ready(`removed ${space}`);
      await besideABusyGroup(world);
      const n2 = world.nodes[1]!;
      const isThere = () => n2.engines.names().some((name) => name.startsWith(`g${GROUP}-`));
      if (space === 'little') n2.disk.lowOnSpaceWhile(isThere);
      else n2.disk.limitTo(n2.disk.usedBytes());
      await world.until(() => n2.proc!.log.full);
      const removed = n2.host.remove(GROUP);
      await world.until(() => !isThere());
      n2.disk.limitTo(Number.POSITIVE_INFINITY);
      await world.run(removed);
      await world.until(() => !n2.proc!.log.full);
      await world.end();
    },
  );

  it('removes a replica if the removal is the first blocked write', async () => {
    const world = await World.ready('removed first');
    const n2 = world.nodes[1]!;
    const isThere = () => n2.engines.names().some((name) => name.startsWith(`g${GROUP}-`));
    await world.scheduler.runFor(1_000);
    n2.disk.limitTo(0);
    expect(n2.proc!.log.full).toBe(false);
    const removed = n2.host.remove(GROUP);
    await world.until(() => !isThere());
    n2.disk.limitTo(Number.POSITIVE_INFINITY);
    await world.run(removed);
    await world.end();
  });

  it('shuts down if the disk fills while a replica is being created', async () => {
    const world = await World.ready('made last');
    const n1 = world.nodes[0]!;
    n1.proc!.log.setSyncLatency(500, 500);
    n1.propose('a=1');
    await world.scheduler.runFor(50);
    n1.disk.limitTo(n1.disk.usedBytes());
    // Large enough to bypass batching.
    n1.propose(`b=${'x'.repeat(300_000)}`);
    const made = n1.host.join(OTHER, 9).catch((error: Error) => error.message);
    await world.scheduler.runFor(5);
    expect(n1.proc!.log.full).toBe(false);
    await world.run(n1.stop());
    expect(await made).toContain('closed');
  });

  it('deletes the old engine after a snapshot while other groups are blocked', { tags: 'slow' }, async () => {
    const world = await World.ready('two states', { snapshotLogBytes: 20_000 });
    await besideABusyGroup(world);
    const n2 = world.nodes[1]!;
    n2.crash();
    await world.put(Array.from({ length: 60 }, (_, i) => `k${i}=${'x'.repeat(1000)}`));
    await world.until(() => world.leader!.replica.retainedBytes === 0);
    const states = () => n2.engines.names().filter((name) => name.startsWith(`g${GROUP}-`)).length;
    n2.disk.lowOnSpaceWhile(() => states() > 1);
    n2.engineDelayMs = (operation) => (operation === 'flush' ? 500 : 0.2);
    await world.run(n2.start());
    await world.until(() => n2.proc!.log.full);
    await world.until(() => states() === 1 && !n2.proc!.log.full);
    await world.converged();
    await world.end();
  });
});
