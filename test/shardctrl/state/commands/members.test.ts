/** Membership, preferred-leader and drain commands, including late and duplicate ones. */

import { describe, expect, it } from 'vitest';
import { MemoryController, nodeOf } from '../../support/memory-controller.ts';

const MINUTE_MS = 60_000;

describe('change_members', () => {
  const withSpareNode = async (): Promise<MemoryController> => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'register_node', node: nodeOf('n4') });
    return controller;
  };
  const proposal = { kind: 'change_members', group: 1, add: ['n4'], remove: ['n3'], cause: 'n3 is down' } as const;

  it('starts only if the members match `seen`, in any order', async () => {
    const controller = await withSpareNode();
    for (const seen of [[1, 2], [1, 2, 3, 4], [1, 2, 9], []]) {
      expect(controller.apply({ ...proposal, seen })).toMatchObject({ kind: 'nothing' });
    }
    expect(controller.machine.changes()).toEqual([]);
    const begun = controller.apply({ ...proposal, seen: [3, 1, 2] });
    expect(begun).toMatchObject({ kind: 'change_started' });
    // Duplicates arrive during the change, after it, and after the same nodes have rejoined under new ids.
    expect(controller.apply({ ...proposal, seen: [1, 2, 3] })).toMatchObject({ kind: 'change_conflict' });
    controller.apply({ kind: 'members_changed', change: (begun as { change: number }).change });
    expect(controller.apply({ ...proposal, seen: [1, 2, 3] })).toMatchObject({ kind: 'nothing' });
    const back = controller.apply({ ...proposal, add: ['n3'], remove: ['n4'] }) as { change: number };
    controller.apply({ kind: 'members_changed', change: back.change });
    expect(controller.map.shards[0]!.members.map(({ node }) => node).sort()).toEqual(['n1', 'n2', 'n3']);
    expect(controller.apply({ ...proposal, seen: [1, 2, 3] })).toMatchObject({ kind: 'nothing' });
    expect(controller.machine.changes()).toEqual([]);
  });

  it('starts a rebuild only while enabled, and lets a running one continue', async () => {
    const controller = await withSpareNode();
    expect(controller.apply({ ...proposal, rebuild: true })).toMatchObject({ kind: 'nothing' });
    controller.apply({ kind: 'change_settings', rebuildAfterMs: MINUTE_MS });
    expect(controller.apply({ ...proposal, rebuild: true })).toMatchObject({ kind: 'change_started' });
    controller.apply({ kind: 'change_settings', rebuildAfterMs: null });
    expect(controller.machine.changes()).toMatchObject([{ group: 1, rebuild: true, givenUp: null }]);
    expect((await controller.reopened()).machine.changes()).toEqual(controller.machine.changes());
  });

  it('omits the rebuild flag from the row of an ordinary change', async () => {
    const controller = await withSpareNode();
    controller.apply(proposal);
    expect(controller.machine.changes()[0]).not.toHaveProperty('rebuild');
  });

  it('completes an aborted change that the group had already applied', async () => {
    const controller = await withSpareNode();
    const before = controller.map.shards[0]!.members;
    for (const taken of [false, true]) {
      const { change } = controller.apply(proposal) as { change: number };
      const [begun] = controller.machine.changes();
      controller.apply({ kind: 'give_up_members', change, reason: 'n4 was away' });
      controller.apply({ kind: 'give_up_members', change, reason: 'n4 was away, again' });
      expect(controller.machine.changes()).toMatchObject([
        { target: before, abandoned: begun!.target, givenUp: 'n4 was away' },
      ]);
      controller.apply({ kind: 'members_changed', change, taken });
      expect(controller.map.shards[0]!.members).toEqual(taken ? begun!.target : before);
      expect(controller.map.shards[0]!.joining).toEqual([]);
    }
  });
});

describe('prefer_leader', () => {
  it('does not let the driver override a pinned leader', async () => {
    const controller = await MemoryController.cluster(3, 1);
    const first = (): string => controller.map.shards[0]!.members[0]!.node;
    controller.apply({ kind: 'prefer_leader', group: 1, node: 'n2', pinned: false });
    controller.apply({ kind: 'prefer_leader', group: 1, node: 'n3', pinned: true });
    expect(controller.apply({ kind: 'prefer_leader', group: 1, node: 'n1', pinned: false })).toMatchObject({
      kind: 'nothing',
    });
    expect(first()).toBe('n3');
    controller.apply({ kind: 'prefer_leader', group: 1, node: 'n2', pinned: true });
    expect(first()).toBe('n2');
  });

  it('survives a concurrent membership change', async () => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'register_node', node: nodeOf('n4') });
    const change = { kind: 'change_members', group: 1, add: ['n4'], remove: ['n3'], cause: 'n3 is down' } as const;
    const begun = controller.apply(change) as { change: number };
    controller.apply({ kind: 'prefer_leader', group: 1, node: 'n2', pinned: true });
    controller.apply({ kind: 'members_changed', change: begun.change });
    const [shard] = controller.map.shards;
    expect([shard!.members.map(({ node }) => node), shard!.pinned]).toEqual([['n2', 'n1', 'n4'], true]);
  });
});

it('rejects draining an empty node that another drain needs', async () => {
  const controller = await MemoryController.cluster(4, 1);
  const [s1] = controller.map.shards;
  const empty = controller.map.nodes.find(({ id }) => !s1!.members.some(({ node }) => node === id))!.id;
  const full = s1!.members[2]!.node;
  expect(controller.apply({ kind: 'drain_node', node: full }).kind).toBe('ok');
  // That would leave two nodes for three replicas.
  expect(controller.apply({ kind: 'drain_node', node: empty }).kind).toBe('plan_impossible');
});

describe('the id of a drained node', () => {
  const register = (controller: MemoryController, id: string, incarnation: string) =>
    controller.apply({ kind: 'register_node', node: { ...nodeOf(id), incarnation }, supportedLevel: 2 }).kind;

  /** Adds and removes each of the ids, as the incarnations i0, i1 and so on. */
  async function afterDrains(ids: readonly string[]): Promise<MemoryController> {
    const controller = await MemoryController.cluster(3, 1);
    const incarnations = controller.map.nodes.map(({ incarnation }) => incarnation);
    controller.apply({ kind: 'raise_level', level: 2, incarnations });
    controller.apply({ kind: 'activate_level', level: 2 });
    for (const [i, node] of ids.entries()) {
      expect(register(controller, node, `i${i}`)).toBe('registered');
      controller.apply({ kind: 'drain_node', node });
      controller.apply({ kind: 'remove_node', node });
    }
    return controller;
  }

  it('is not taken by a late registration of an earlier incarnation', async () => {
    const controller = await afterDrains(['n4', 'n4']);
    const results = ['i0', 'i1', 'i2'].map((incarnation) => register(controller, 'n4', incarnation));
    expect(results).toEqual(['rejected', 'rejected', 'registered']);
    expect(controller.apply({ kind: 'remove_node', node: 'n4' }).kind).toBe('nothing');
  });

  it('leaves a bounded record', { tags: 'slow' }, async () => {
    const { map } = await afterDrains(Array(100).fill('n4'));
    expect([map.gone.length, map.reusable?.length, map.replaced?.length]).toEqual([1, 1, 64]);
    const controller = await afterDrains(Array.from({ length: 257 }, (_, i) => `x${i}`));
    expect(['x0', 'x1'].map((id) => register(controller, id, 'new'))).toEqual(['rejected', 'registered']);
  });
});
