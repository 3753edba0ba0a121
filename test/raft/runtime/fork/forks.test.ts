/** Forks a group under crashes, lagging replicas and failing disks. */
import { expect, it, vi } from 'vitest';
import { SimClock } from '../../../support/clock.js';
import { fixedThrottle } from '../../../support/throttle.js';
import type { WorldNode } from '../world.js';
import { CHILD, child, childEngines, childValue, ForkWorld, forksOn } from './fork-world.js';

function slowCheckpoints(node: WorldNode, delayMs: number): void {
  node.engineDelayMs = (operation) => (operation === 'checkpoint' ? delayMs : 0.2);
}

it("elects the source's leader at once and sends no snapshot, although the followers fork later", async () => {
  const [world, n1, n2, n3] = await ForkWorld.prepared('prompt');
  for (const node of [n2, n3]) slowCheckpoints(node, 20);
  await world.fork();
  await world.until(() => child(n1).isReadyLeader, world.settings.heartbeatMs);
  await world.writeChild('1');
  expect(n1.events.filter((event) => event.includes('snapshot'))).toEqual([]);
  expect([n1.chain.register('side'), n1.chain.register('own')]).toEqual(['source', null]);
  await world.end();
  for (const node of world.nodes) expect(childEngines(node)).toHaveLength(1);
});

it.each([
  { late: ['n2', 'n3'], isBeginLate: false },
  { late: ['n2', 'n3'], isBeginLate: true },
  { late: ['n3'], isBeginLate: false },
])('abandons a snapshot for followers that fork meanwhile: %o', async ({ late, isBeginLate }) => {
  const [world, n1, , n3] = await ForkWorld.prepared('late');
  for (const node of world.nodes) if (late.includes(node.id)) slowCheckpoints(node, 3_000);
  // Stands in for a large snapshot, which does not end in time.
  n1.onSnapshotFrame = ({ kind }) => kind !== 'end' && !isBeginLate;
  await world.fork();
  await world.until(() => world.nodes.every((node) => forksOn(node) === 1));
  expect(n1.events.join()).toContain('sending a snapshot');
  // Resent frames make the forked replica reject a stream that it does not know.
  n1.onSnapshotFrame = ({ kind, stream }) => kind !== 'end' || (!isBeginLate && stream % 2 ** 20 <= late.length);
  await world.until(() => child(n3).applied === child(n1).lastIndex, 10_000);
  await world.writeChild('1');
  await world.end();
});

it('does not throttle a snapshot without which the child cannot commit', async () => {
  const [world, n1, n2, n3] = await ForkWorld.prepared('throttled');
  world.throttle = fixedThrottle(new SimClock(world.scheduler), 1);
  await world.run(n1.stop());
  await world.run(n1.start());
  await world.put(['restarted=1']);
  for (const node of [n2, n3]) vi.spyOn(node.engines, 'checkpoint').mockRejectedValue(new Error('too many open files'));
  await world.fork();
  await world.until(() => child(n1).isReadyLeader, 10_000);
});

it('keeps the source writable and the child leaderless during slow checkpoints', async () => {
  const [world] = await ForkWorld.prepared('slow');
  for (const node of world.nodes) slowCheckpoints(node, 5_000);
  await world.fork();
  await world.put(['later=1']);
  await world.pass(4_000);
  expect(world.nodes.map((node) => child(node).term)).toEqual([0, 0, 0]);
  await world.writeChild('1');
  await world.end();
});

it.each(['power-cut', 'stop'] as const)(
  'survives a %s of all nodes after any event',
  { tags: 'slow' },
  async (kind) => {
    for (let events = 0, isLast = false; !isLast; events++) {
      const [world, n1] = await ForkWorld.prepared(`interrupted ${events}`);
      await world.fork();
      let left = events;
      await world.until(() => left-- <= 0);
      isLast = child(n1).isReadyLeader;
      if (kind === 'stop') await world.run(Promise.all(world.nodes.map((node) => node.stop())));
      else for (const node of world.nodes) node.crash();
      for (const node of world.nodes) await world.run(node.start());
      await world.writeChild('1');
      await world.end();
      for (const node of world.nodes) expect(childEngines(node)).toHaveLength(1);
    }
  },
);

it('neither resets nor recreates a child when the source offers the fork again', async () => {
  const [world, n1, n2, n3] = await ForkWorld.prepared('replay');
  await world.fork();
  await world.writeChild('1');
  await world.run(n3.host.remove(CHILD));
  for (const node of world.nodes) node.crash();
  for (const node of world.nodes) await world.run(node.start());
  await world.pass(5_000);
  expect([childValue(n1, 'own'), childValue(n2, 'own')]).toEqual(['1', '1']);
  expect([n3.host.has(CHILD), childEngines(n3)]).toEqual([false, []]);
  await world.run(n3.host.join(CHILD, 14));
  await world.pass(1_000);
  expect(world.nodes.map(forksOn)).toEqual([1, 1, 1]);
  await world.end();
});

it('keeps the vote that a replica cast while it was blank', async () => {
  const [world, n1, n2, n3] = await ForkWorld.prepared('vote');
  n3.crash();
  n1.onSnapshotFrame = () => false;
  slowCheckpoints(n2, 3_000);
  await world.fork();
  await world.until(() => child(n1).isLeader);
  const { term, id } = child(n1);
  expect(forksOn(n2)).toBe(0);
  n1.crash();
  await world.until(() => forksOn(n2) === 1);
  expect(child(n2).status()).toMatchObject({ term, vote: id });
  await world.end();
});

it('forks on a replica that applies the start and the end of the fork together', async () => {
  const [world, n1, , n3] = await ForkWorld.prepared('catch up');
  n3.crash();
  n1.onSnapshotFrame = () => false;
  await world.fork();
  await world.writeChild('1');
  await world.endFork();
  await world.run(n3.start());
  await world.until(() => forksOn(n3) === 1);
  await world.writeChild('2');
  await world.end();
});

it('sends a snapshot to a replica whose source skipped the whole fork', async () => {
  const [world, , , n3] = await ForkWorld.prepared('skipped');
  n3.crash();
  await world.fork();
  await world.writeChild('1');
  await world.endFork();
  await world.compactSource();
  await world.run(n3.start());
  await world.writeChild('2');
  await world.converged();
  expect([forksOn(n3), n3.host.stats.snapshots.installed]).toEqual([0, 2]);
  await world.end();
});

it('discards the checkpoint if a snapshot of the child arrives first', async () => {
  const [world, , , n3] = await ForkWorld.prepared('overtaken');
  slowCheckpoints(n3, 5_000);
  await world.fork();
  await world.writeChild('1');
  await world.pass(6_000);
  expect([forksOn(n3), childValue(n3, 'own'), childEngines(n3).length]).toEqual([0, '1', 1]);
  await world.end();
});

it('forks from a received snapshot after the only forked replica is lost', async () => {
  const [world, n1, n2, n3] = await ForkWorld.prepared('lost');
  n1.onSnapshotFrame = ({ group }) => group !== CHILD;
  vi.spyOn(n2.engines, 'checkpoint').mockRejectedValue(new Error('too many open files'));
  n3.crash();
  await world.fork();
  await world.compactSource();
  await world.run(n3.start());
  await world.until(() => n3.host.stats.snapshots.installed === 1);
  expect(world.nodes.map(forksOn)).toEqual([1, 0, 0]);
  n1.crash();
  await world.writeChild('1');
  await world.end();
});

it('retries with a delay and leaves nothing behind while checkpoints run out of space', async () => {
  const [world] = await ForkWorld.prepared('full');
  const spies = world.nodes.map(({ engines }) =>
    vi.spyOn(engines, 'checkpoint').mockImplementation(async (_, name) => {
      await (await engines.open(name)).close();
      throw new Error('no space left on device');
    }),
  );
  await world.fork();
  await world.pass(1_400);
  for (const spy of spies) {
    expect(spy).toHaveBeenCalledTimes(3);
    spy.mockRestore();
  }
  await world.writeChild('1');
  await world.end();
  for (const node of world.nodes) expect(childEngines(node)).toHaveLength(1);
});

it("reports a child as corrupt if its engine has reverted to the source's state", async () => {
  const [world, , , n3] = await ForkWorld.prepared('reverted');
  await world.fork();
  await world.writeChild('1');
  const [sourceName, childName] = [n3.replica.engineName, child(n3).engineName];
  await world.run(n3.stop());
  const engines = new Map(n3.engines.copy());
  n3.engines.restore(engines.set(childName, engines.get(sourceName)!));
  await world.run(n3.start());
  expect(n3.host.corrupt()).toMatchObject([{ group: CHILD }]);
  await world.end();
});
