/** A group of two that has become one of three: two of them are a majority from then on. */
import { describe, expect, it } from 'vitest';
import type { ConfChangeStep } from '../../../src/raft/index.js';
import { GROUP, World, type WorldNode } from './world.js';

const member = { id: 40, node: 'n3' };

describe('a group that has grown from two to three', () => {
  it.each([
    ['b', 'the old leader', 0],
    ['f', 'the old leader', 0],
    ['b', 'its old follower', 1],
    ['c', 'its old follower', 1],
    ['f', 'its old follower', 1],
  ])('elects a leader after a power cut of all (%s) from which %s does not come back', async (seed, _who, lost) => {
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
    // The controller takes the change for done then.
    await world.until(() => n1.replica.confSettled);
    // And everybody knows of it.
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
