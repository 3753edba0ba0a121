/** Tests adding and removing replicas in a running group. */
import { describe, expect, it, vi } from 'vitest';
import { Channel, type ConfChangeStep } from '../../../src/raft/index.ts';
import { slowLink } from '../../support/transport/slow-link.ts';
import { chainOf } from './chain-machine.ts';
import { GROUP, World, type WorldNode } from './world.ts';

const MIB = 1024 * 1024;
const JOINING_ID = 40;
const WRITES = Array.from({ length: 20 }, (_, i) => `k${i}=${i}`);

/** A group on three nodes, plus n4 without a replica. */
async function withFourth(
  seed: string,
): Promise<{ world: World; n4: WorldNode; change: (...steps: ConfChangeStep[]) => void }> {
  const world = new World(seed, {}, 4);
  for (const node of world.nodes) await world.run(node.start());
  const members = world.nodes.slice(0, 3).map((node, i) => ({ id: i + 1, node: node.id }));
  await world.run(
    Promise.all(world.nodes.slice(0, 3).map((node, i) => node.host.create(GROUP, i + 1, members, i === 0))),
  );
  await world.until(() => world.nodes[0]!.replica.isReadyLeader);
  await world.put(WRITES);
  const change = (...steps: ConfChangeStep[]): void => {
    const { replica } = world.nodes[0]!;
    expect(replica.proposeConfChange({ steps, transition: 'auto' }, replica.confIndex)).toMatchObject({ ok: true });
  };
  return { world, n4: world.nodes[3]!, change };
}

const asLearner: ConfChangeStep = { op: 'add_learner', member: { id: JOINING_ID, node: 'n4' } };
const asVoter: ConfChangeStep = { op: 'add_voter', member: { id: JOINING_ID, node: 'n4' } };

describe('a replica that joins', () => {
  it('stays passive until it receives a snapshot', async () => {
    const { world, n4, change } = await withFourth('joins');
    await world.run(n4.host.join(GROUP, JOINING_ID));
    await world.scheduler.runFor(5_000);
    expect(n4.replica.status()).toMatchObject({ role: 'learner', term: 0, applied: 0 });
    expect(n4.replica.stalenessMs()).toBe(Number.POSITIVE_INFINITY);
    change(asLearner);
    await world.until(
      () => n4.replica.conf.voters.length === 3 && n4.replica.applied === world.leader!.replica.applied,
    );
    expect(n4.chain.chain).toBe(chainOf(WRITES));
    // Promotion requires the learner to have caught up.
    await world.scheduler.runFor(500);
    change(asVoter);
    await world.until(() => n4.replica.status().role === 'follower');
    await world.put(['after=1']);
    await world.until(() => n4.chain.register('after') === '1');
    await world.end();
  });

  it('keeps its id across power losses before and after the snapshot', async () => {
    const { world, n4, change } = await withFourth('joins and falls');
    await world.run(n4.host.join(GROUP, JOINING_ID));
    n4.crash();
    await world.run(n4.start());
    expect(n4.replica.id).toBe(JOINING_ID);
    change(asLearner);
    await world.until(() => n4.replica.conf.voters.length === 3);
    n4.crash();
    await world.run(n4.start());
    expect([n4.replica.id, n4.replica.status().role]).toEqual([JOINING_ID, 'learner']);
    await world.put(['after=1']);
    await world.until(() => n4.chain.register('after') === '1');
    await world.end();
  });

  it('recovers from a crash before its engine was created', async () => {
    const { world, n4, change } = await withFourth('joins without an engine');
    const { log } = n4.proc!;
    const append = log.append.bind(log);
    log.append = (write) =>
      append(write).then(() => {
        n4.crash('kill');
        return new Promise(() => {});
      });
    void n4.host.join(GROUP, JOINING_ID);
    await world.until(() => n4.proc === null);
    expect(await n4.engines.list()).toEqual([]);
    await world.run(n4.start());
    change(asLearner);
    await world.until(() => n4.chain.chain === chainOf(WRITES));
    await world.end();
  });

  it('is not sent a snapshot that predates its membership', async () => {
    const { world, n4, change } = await withFourth('joins a slow engine');
    const [n1] = world.nodes as [WorldNode];
    await world.run(n4.host.join(GROUP, JOINING_ID));
    await world.scheduler.runFor(1_000);
    n1.engineDelayMs = (operation) => (operation === 'write' ? 400 : 0.2);
    change(asLearner);
    await world.until(() => n4.replica.conf.voters.length === 3);
    expect(n1.events.some((event) => event.includes('snapshot predates the replica'))).toBe(true);
    expect(n4.replica.conf.learners).toEqual([{ id: JOINING_ID, node: 'n4' }]);
    await world.end();
  });
});

describe('a learner', { tags: 'slow' }, () => {
  it.each([60, 100, 150])('is promoted under load with a sync latency of %i ms', async (syncMs) => {
    const { world, n4, change } = await withFourth('slow learner');
    const { replica } = world.leader!;
    n4.proc!.log.setSyncLatency(syncMs, syncMs);
    await world.run(n4.host.join(GROUP, JOINING_ID));
    change(asLearner);
    const write = (): void => {
      world.leader!.propose('steady=1');
      world.leader!.proc!.clock.after(5, write);
    };
    write();
    await world.scheduler.runFor(3_000);
    const promoted = (): boolean =>
      replica.proposeConfChange({ steps: [asVoter], transition: 'auto' }, replica.confIndex).ok;
    // Retry, as the controller does.
    for (let tries = 1; !promoted(); tries++) {
      expect(tries).toBeLessThan(20);
      await world.scheduler.runFor(97);
    }
    await world.until(() => n4.replica.status().role === 'follower');
  });
});

describe('a membership change', () => {
  it('settles only once a majority durably knows that it committed', async () => {
    const { world, change } = await withFourth('settles');
    const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode, WorldNode];
    const { replica } = n1;
    expect([replica.confSettled, n2.replica.confSettled]).toEqual([true, false]);
    change({ op: 'remove', id: 3 });
    // A pending change is not settled.
    expect(replica.confSettled).toBe(false);
    await world.until(() => replica.conf.voters.length === 2);
    expect(replica.confSettled).toBe(false);
    await world.until(() => replica.confSettled);
    expect(replica.commit).toBeGreaterThan(replica.confIndex);
    // n2 must recover the change from its own disk.
    n2.crash();
    n1.crash();
    n3.crash();
    await world.run(n2.start());
    await world.until(() => n2.replica.conf.voters.length === 2);
    await world.end();
  });
});

describe('a follower that is removed', () => {
  it('halts, and rejects the reads that wait for entries it will never get', async () => {
    const { world, change } = await withFourth('removed follower');
    const [n1, , n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
    const onHalt = vi.fn();
    n3.replica.onHalt(onHalt);
    n3.proc!.log.setSyncLatency(200, 200);
    change({ op: 'remove', id: 3 });
    await world.until(() => n1.replica.conf.voters.length === 2 && n1.replica.confSettled);
    const waiting = n3.read(() => true);
    expect([n3.replica.halted, waiting.rejected]).toEqual([false, false]);
    await world.until(() => n3.replica.halted);
    expect([waiting.rejected, n3.read(() => true).rejected]).toEqual([true, true]);
    expect(onHalt).toHaveBeenCalledOnce();
    await world.end();
  });
});

describe('a leader that is removed', () => {
  it('reports an unknown outcome at once for a proposal that follows its removal', async () => {
    const { world, change } = await withFourth('late proposal');
    const n1 = world.nodes[0]!;
    for (const node of world.running) node.proc!.log.setSyncLatency(20, 20);
    change({ op: 'remove', id: 1 });
    await world.scheduler.runFor(10);
    const late = n1.propose('late=1');
    await world.until(() => n1.replica.halted);
    expect(late.outcome).toEqual({ kind: 'unknown' });
    await world.end();
  });

  it('hands over to a successor that does not need its vote', async () => {
    const world = await World.ready('removed leader', {}, 2);
    const [n1, n2] = world.nodes as [WorldNode, WorldNode];
    const { replica } = n1;
    const change = replica.proposeConfChange(
      { steps: [{ op: 'remove', id: 1 }], transition: 'auto' },
      replica.confIndex,
    );
    expect(change).toMatchObject({ ok: true });
    await world.until(() => replica.commit === replica.lastIndex);
    n1.proc!.log.setSyncLatency(5_000, 5_000);
    // Fill the link, so that the send queue determines the order of n1's messages.
    slowLink(n1.proc!.transport, n1.proc!.clock, MIB);
    n1.proc!.transport.send('n2', Channel.Rpc, Buffer.alloc(10_000));
    const fromMs = world.scheduler.nowMs;
    await world.until(() => n2.replica.isReadyLeader);
    expect(world.scheduler.nowMs - fromMs).toBeLessThan(world.settings.electionTimeoutMs);
    await world.end();
  });
});

describe('a delayed membership change', () => {
  it('is rejected if the configuration has changed since', async () => {
    const { world, change } = await withFourth('late orders');
    const { replica } = world.nodes[0]!;
    const seenAt = replica.confIndex;
    change(asLearner);
    await world.until(() => replica.conf.learners.length === 1);
    change({ op: 'remove', id: JOINING_ID });
    await world.until(() => replica.conf.learners.length === 0);
    const late = replica.proposeConfChange({ steps: [asLearner], transition: 'auto' }, seenAt);
    expect(late).toMatchObject({ ok: false, reason: 'outdated' });
    await world.end();
  });
});

const member = { id: 40, node: 'n3' };

describe('a group that has grown from two to three', () => {
  it.each([
    ['b', 'the old leader', 0],
    ['f', 'the old leader', 0],
    ['b', 'its old follower', 1],
    ['c', 'its old follower', 1],
    ['f', 'its old follower', 1],
  ])('elects a leader after a full power loss (seed %s) without %s', { tags: 'slow' }, async (seed, _who, lost) => {
    const world = new World(`grown ${seed}`, {}, 3);
    for (const node of world.nodes) await world.run(node.start());
    const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
    const members = [n1, n2].map((node, i) => ({ id: i + 1, node: node.id }));
    await world.run(Promise.all([n1, n2].map((node, i) => node.host.create(GROUP, i + 1, members, i === 0))));
    await world.until(() => n1.replica.isReadyLeader);
    await world.put(['a=1', 'b=2']);
    const change = (...steps: ConfChangeStep[]): void => {
      const { replica } = n1;
      expect(replica.proposeConfChange({ steps, transition: 'auto' }, replica.confIndex)).toMatchObject({ ok: true });
    };
    await world.run(n3.host.join(GROUP, member.id));
    change({ op: 'add_learner', member });
    await world.until(() => n3.replica.conf.voters.length === 2);
    await world.scheduler.runFor(1_000);
    change({ op: 'add_voter', member });
    await world.until(() => n1.replica.conf.voters.length === 3);
    // The controller considers the change complete at this point.
    await world.until(() => n1.replica.confSettled);
    await world.until(() => world.nodes.every((node) => node.replica.conf.voters.length === 3));
    await world.scheduler.runFor(10_000);
    for (const node of world.nodes) node.crash();
    const back = world.nodes.filter((_, i) => i !== lost);
    for (const node of back) await world.run(node.start());
    await world.scheduler.runFor(60_000);
    const seen = back.map((node) => {
      const { role, conf, commit, lastIndex } = node.replica.status();
      return { role, voters: conf.voters.map(({ id }) => id), commit, lastIndex };
    });
    expect(world.leader, JSON.stringify(seen)).not.toBeNull();
  });
});
