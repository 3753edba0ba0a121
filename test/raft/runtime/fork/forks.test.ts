/** Forks a group under crashes, lagging replicas and failing disks. */
import { expect, it, vi } from 'vitest';
import type { StateMachine } from '../../../../src/raft/index.ts';
import { SimClock } from '../../../support/clock.ts';
import { fixedThrottle } from '../../../support/throttle.ts';
import type { WorldNode } from '../world.ts';
import { CHILD, child, childEngines, childValue, ForkWorld, forksOn } from './fork-world.ts';

function slowCheckpoints(node: WorldNode, delayMs: number): void {
  node.engineDelayMs = (operation) => (operation === 'checkpoint' ? delayMs : 0.2);
}

it('elects the preferred leader without an election timeout', async () => {
  const [world, n1, n2, n3] = await ForkWorld.prepared('prompt');
  for (const node of [n2, n3]) slowCheckpoints(node, 20);
  await world.fork();
  await world.until(() => child(n1).isReadyLeader, 2 * world.settings.heartbeatMs);
  await world.writeChild('1');
  expect(n1.events.filter((event) => event.includes('snapshot'))).toEqual([]);
  expect([n1.chain.register('side'), n1.chain.register('own')]).toEqual(['source', null]);
  await world.end();
  for (const node of world.nodes) expect(childEngines(node)).toHaveLength(1);
});

it.each([[['n2', 'n3']], [['n3']]])('sends no snapshot to followers whose forks take long: %o', async (late) => {
  const [world, n1] = await ForkWorld.prepared('late');
  for (const node of world.nodes) if (late.includes(node.id)) slowCheckpoints(node, 5_000);
  await world.fork();
  await world.until(() => world.nodes.every((node) => forksOn(node) === 1));
  await world.writeChild('1');
  expect(world.nodes.flatMap(({ events }) => events).join()).not.toContain('snapshot');
  expect(forksOn(n1)).toBe(1);
  await world.end();
});

it('abandons a snapshot for a follower whose source was too far behind to have begun its fork', async () => {
  const [world, n1, , n3] = await ForkWorld.prepared('behind');
  // Stands in for a large snapshot, which does not end in time.
  n1.onSnapshotFrame = ({ kind }) => kind !== 'end';
  n3.engineDelayMs = (operation) => (operation === 'write' ? 1_500 : 0.2);
  await world.fork();
  await world.until(() => forksOn(n3) === 1);
  n3.engineDelayMs = () => 0.2;
  expect(n1.events.join()).toContain('sending a snapshot');
  await world.until(() => child(n3).applied === child(n1).lastIndex, 20_000);
  await world.writeChild('1');
  await world.end();
});

it('prepares one fork at a time on a node', async () => {
  const [world, n1] = await ForkWorld.prepared('turns');
  const log: string[] = [];
  for (const group of [20, 21]) await world.run(n1.host.join(group, 1));
  const forks = [20, 21].map((group) => ({
    group,
    members: [{ id: 1, node: 'n1' }],
    prepare: async (_: unknown, __: unknown, nextTurn: () => Promise<void>) => {
      log.push(`begin ${group}`);
      await new Promise<void>((resolve) => world.scheduler.after(100, resolve)).then(nextTurn);
      log.push(`end ${group}`);
    },
  }));
  const { replica } = n1;
  const first = replica.lastIndex + 1;
  const pending = forks.map((fork, i) => ({ ...fork, index: first + i }));
  vi.spyOn(replica.machine as Required<StateMachine>, 'takeFork').mockImplementation(() => pending.shift() ?? null);
  await world.put(['one=1', 'two=2']);
  await world.until(() => forksOn(n1) === 2);
  expect(log).toEqual(['begin 20', 'end 20', 'begin 21', 'end 21']);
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
      await world.pass(3_000);
      // A source that had written the entry to its engine does not apply it again, so all replicas may stay blank.
      if (world.nodes.some((node) => child(node).applied > 0)) await world.writeChild('1');
      else expect(isLast).toBe(false);
      await world.end();
      for (const node of world.nodes) expect(childEngines(node)).toHaveLength(1);
    }
  },
);

it('neither resets nor recreates a child when the source replays the entry', async () => {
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
  n2.engineDelayMs = (operation) => (operation === 'write' ? 1_500 : 0.2);
  await world.fork();
  await world.until(() => child(n1).isLeader);
  const { term, id } = child(n1);
  expect(forksOn(n2)).toBe(0);
  n1.crash();
  await world.until(() => forksOn(n2) === 1);
  expect(child(n2).status()).toMatchObject({ term, vote: id });
  await world.end();
});

it('forks at the same index on a replica that applies the entry much later', async () => {
  const [world, n1, , n3] = await ForkWorld.prepared('catch up');
  n3.crash();
  n1.onSnapshotFrame = () => false;
  await world.fork();
  await world.writeChild('1');
  await world.run(n3.start());
  await world.until(() => forksOn(n3) === 1);
  await world.writeChild('2');
  await world.end();
});

it('sends a snapshot to a replica whose source skipped the entry', async () => {
  const [world, , , n3] = await ForkWorld.prepared('skipped');
  n3.crash();
  await world.fork();
  await world.writeChild('1');
  await world.compactSource();
  await world.run(n3.start());
  await world.writeChild('2');
  await world.converged();
  expect([forksOn(n3), n3.host.stats.snapshots.installed]).toEqual([0, 2]);
  await world.end();
});

it('does not fork if a snapshot of the child arrives first', async () => {
  const [world, , , n3] = await ForkWorld.prepared('overtaken');
  const source = n3.replica.engine;
  const { write } = source;
  vi.spyOn(source, 'write').mockImplementation((ops) =>
    new Promise<void>((resolve) => world.scheduler.after(5_000, resolve)).then(() => write.call(source, ops)),
  );
  await world.fork();
  await world.writeChild('1');
  await world.pass(12_000);
  expect([forksOn(n3), childValue(n3, 'own'), childEngines(n3).length]).toEqual([0, '1', 1]);
  await world.end();
});

it('stays blank and leaves nothing behind if checkpoints run out of space', async () => {
  const [world] = await ForkWorld.prepared('full');
  for (const { engines } of world.nodes) {
    vi.spyOn(engines, 'checkpoint').mockImplementation(async (_, name) => {
      await (await engines.open(name)).close();
      throw new Error('no space left on device');
    });
  }
  await world.fork();
  await world.put(['later=1']);
  await world.pass(5_000);
  expect(world.nodes.map((node) => [child(node).term, node.host.isForking(CHILD)])).toEqual(Array(3).fill([0, false]));
  await world.end();
  for (const node of world.nodes) expect(childEngines(node)).toHaveLength(1);
});

it('keeps the node running if a failed checkpoint cannot be deleted', async () => {
  const [world, n1] = await ForkWorld.prepared('undeletable');
  for (const method of ['checkpoint', 'remove'] as const)
    vi.spyOn(n1.engines, method).mockRejectedValueOnce(new Error('EPERM'));
  await world.fork();
  await world.writeChild('1');
  expect(n1.events.join()).toContain('cannot delete the unused engine');
  await world.end();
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
