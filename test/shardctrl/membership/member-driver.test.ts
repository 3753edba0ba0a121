/** The member driver against fake groups, in simulated time. */

import { describe, expect, it } from 'vitest';
import { groupOf, groupsOf, nextMemberStep, type ShardMember } from '../../../src/shardctrl/index.ts';
import {
  hasLeft,
  isInAnyGroup,
  lose,
  REBUILD_AFTER_MS,
  replace,
  SETTINGS,
  untilSettled,
} from '../support/member-helpers.ts';
import { MemberWorld } from '../support/member-world.ts';
import { nodeOf, nodesOf } from '../support/memory-controller.ts';
import type { Fault } from '../support/plan-world.ts';

const HOUR_MS = 3_600_000;

/** Counts the proposals to add a replica on the node. */
const triesOn = (world: MemberWorld, node: string): number =>
  world.trace.filter((what) => what.includes('"kind":"change_members"') && what.includes(`"add":["${node}"]`)).length;

describe('MemberDriver', () => {
  it('rebuilds the replicas of a down node two at a time, once enabled', { tags: 'slow' }, async () => {
    const world = await MemberWorld.make(3, 4, 1, SETTINGS);
    world.elect();
    world.goDown('n3');
    await world.scheduler.runFor(20_000);
    expect(world.controller.machine.changes()).toEqual([]);
    expect(isInAnyGroup(world, 'n3')).toBe(true);
    let max = 0;
    world.controller.machine.onChange(() => {
      max = Math.max(max, world.controller.machine.changes().filter(({ group }) => group !== 0).length);
    });
    world.apply({ kind: 'change_settings', rebuildAfterMs: REBUILD_AFTER_MS });
    await world.until(() => !isInAnyGroup(world, 'n3') && world.isSettled(), 'n3 is not replaced');
    expect(max).toBe(2);
    for (const group of world.groups.keys()) expect(world.nodesOf(group)).toEqual(['n1', 'n2', 'n4']);
    world.comeBack('n3');
    await untilSettled(world);
    // n3 drops its old replicas and gets its share of the twelve.
    world.expectConsistent();
    expect([1, 2, 3, 4].filter((group) => world.nodesOf(group).includes('n3')).length).toBe(3);
  });

  it('does not rebuild if the node returns in time or rebuilding is disabled', { tags: 'slow' }, async () => {
    const world = await MemberWorld.make(3, 2, 1, SETTINGS);
    world.elect();
    world.apply({ kind: 'change_settings', rebuildAfterMs: 60_000 });
    await untilSettled(world);
    const all = (): string[][] => [...world.groups.keys()].map((group) => world.nodesOf(group));
    const [before, node] = [all(), world.nodesOf(1)[2]!];
    for (let i = 0; i < 3; i++) {
      world.goDown(node);
      await world.scheduler.runFor(50_000);
      world.comeBack(node);
      await world.scheduler.runFor(5_000);
    }
    world.goDown(node);
    await world.scheduler.runFor(59_000);
    world.apply({ kind: 'change_settings', rebuildAfterMs: null });
    await world.scheduler.runFor(60_000);
    expect(all()).toEqual(before);
  });

  it('picks another node if the replacement goes down too', async () => {
    const world = await MemberWorld.make(3, 1, 3, SETTINGS);
    world.elect();
    // With six nodes the controller has five members.
    await untilSettled(world);
    const [lost] = world.nodesOf(1) as [string];
    const spare = ['n4', 'n5', 'n6'].filter((node) => !world.nodesOf(1).includes(node));
    lose(world, lost);
    await world.until(
      () => world.controller.machine.changes().some(({ group }) => group === 1),
      's1 is not being rebuilt',
    );
    const [change] = world.controller.machine.changes().filter(({ group }) => group === 1);
    const first = change!.target.find(({ node }) => spare.includes(node))!.node;
    world.goDown(first);
    await world.until(() => !world.nodesOf(1).includes(lost) && world.isSettled(), 's1 is not rebuilt elsewhere');
    expect(world.nodesOf(1)).not.toContain(first);
    world.comeBack(first);
    await untilSettled(world);
    expect(world.holds(first, 1)).toBe(world.nodesOf(1).includes(first));
  });

  it('backs off from a node whose replicas fail, and retries it later', { tags: 'slow' }, async () => {
    const world = await MemberWorld.make(3, 1, 2, { ...SETTINGS, placementBackoffMs: 60_000 });
    // n4 always has the fewest replicas.
    world.broken.add('n4');
    world.elect();
    lose(world, 'n3');
    await world.until(() => !isInAnyGroup(world, 'n3') && world.isSettled(), 'n3 is not replaced', 30_000);
    expect(world.nodesOf(1)).toEqual(['n1', 'n2', 'n5']);
    await world.scheduler.runFor(20_000);
    // The controller and the shard may both try it before the backoff starts.
    expect(triesOn(world, 'n4')).toBeLessThanOrEqual(2);
    world.broken.clear();
    // With five nodes, the controller needs all of them.
    world.comeBack('n3');
    await world.until(() => world.nodesOf(0).includes('n4') && world.isSettled(), 'n4 is not tried again');
    expect(world.holds('n4', 0)).toBe(true);
  });

  it('deletes a learner whose node reaches the write limit during the copy', async () => {
    const world = await MemberWorld.make(3, 1, 1, SETTINGS);
    world.shardBytes.set(1, 100);
    world.elect();
    lose(world, 'n3');
    await world.until(() => world.holds('n4', 1), 'the rebuild does not start');
    world.limits.set('n4', { bytes: 99, replicas: 10 });
    await untilSettled(world);
    expect([world.nodesOf(1), world.holds('n4', 1)]).toEqual([['n1', 'n2', 'n3'], false]);
    world.limits.clear();
    await world.until(() => world.nodesOf(1).includes('n4'), 'the rebuild does not resume');
  });

  it('does not fill a small disk to even out replica counts', async () => {
    const world = await MemberWorld.make(3, 8, 1, SETTINGS);
    for (const { id } of world.controller.map.shards) world.shardBytes.set(id, 100);
    world.limits.set('n4', { bytes: 700, replicas: 10 });
    world.elect();
    await world.scheduler.runFor(10_000);
    expect(world.usedBytes('n4')).toBe(300);
  });

  it('completes a drain although replicas fail on the best destination', async () => {
    const world = await MemberWorld.make(3, 2, 2, SETTINGS);
    world.broken.add('n4');
    world.elect();
    world.apply({ kind: 'drain_node', node: 'n3' });
    await world.until(() => hasLeft(world, 'n3'), 'n3 is not drained', 30_000);
    for (const group of [1, 2]) expect(world.nodesOf(group)).toEqual(['n1', 'n2', 'n5']);
  });

  it('keeps a removed member in the map until the configuration has settled', { tags: 'slow' }, async () => {
    const world = await MemberWorld.make(3, 1, 1, SETTINGS);
    world.elect();
    await untilSettled(world);
    const [gone] = world.nodesOf(1) as [string];
    world.settled = (group) => group !== 1;
    world.apply({ kind: 'drain_node', node: gone });
    await world.until(() => !world.groups.get(1)!.conf.voters.some(({ node }) => node === gone), `${gone} stays`);
    await world.scheduler.runFor(120_000);
    expect(isInAnyGroup(world, gone)).toBe(true);
    world.settled = () => true;
    await world.until(() => !isInAnyGroup(world, gone), `${gone} is never removed`);
    await untilSettled(world);
  });

  it('does not keep spreading replicas to a node where they fail', async () => {
    const world = await MemberWorld.make(3, 4, 1, { ...SETTINGS, placementBackoffMs: 60_000 });
    world.broken.add('n4');
    world.elect();
    await world.scheduler.runFor(50_000);
    expect(triesOn(world, 'n4')).toBe(1);
    world.broken.clear();
    await world.until(
      () => [1, 2, 3, 4].filter((id) => world.nodesOf(id).includes('n4')).length === 3,
      'n4 has no share',
    );
    await untilSettled(world);
    world.expectConsistent();
  });

  const CAUGHT_UP = { match: 100, behind: 0, frames: 0 };
  const wasAborted = (world: MemberWorld): boolean =>
    world.trace.some((what) => what.includes('membership change aborted'));

  it.each([
    ['receives nothing', () => ({ match: 0, behind: 100, frames: 0 })],
    [
      'keeps restarting its snapshot',
      (ageMs: number) => ({ match: 0, behind: 100, frames: Math.floor((ageMs % 700) / 50) }),
    ],
  ])('picks another node if a learner %s', async (_, progress) => {
    const world = await MemberWorld.make(3, 2, 2, { ...SETTINGS, placementBackoffMs: 60_000 });
    world.progress = (node, ageMs) => (node === 'n4' ? progress(ageMs) : CAUGHT_UP);
    world.elect();
    world.apply({ kind: 'drain_node', node: 'n3' });
    await world.until(() => hasLeft(world, 'n3'), 'n3 is not drained', 40_000);
    expect(wasAborted(world)).toBe(true);
    for (const group of [1, 2]) expect(world.nodesOf(group)).toEqual(['n1', 'n2', 'n5']);
  });

  it('tolerates a slow snapshot that restarts once', { tags: 'slow' }, async () => {
    const world = await MemberWorld.make(3, 1, 1, SETTINGS);
    world.progress = (node, ageMs) => {
      if (node !== 'n4' || ageMs > 60_000) return CAUGHT_UP;
      return { match: 0, behind: ageMs, frames: Math.floor((ageMs % 30_000) / 1_000) };
    };
    world.elect();
    world.apply(replace(1, 'n1', 'n4'));
    await world.until(() => world.nodesOf(1).includes('n4'), 'n4 is no member', 90_000);
    expect(wasAborted(world)).toBe(false);
  });

  it('does not accumulate short outages of a learner', async () => {
    const world = await MemberWorld.make(3, 1, 1, SETTINGS);
    world.progress = (node, ageMs) =>
      node === 'n4' && ageMs < 20_000 ? { match: ageMs, behind: 100, frames: 0 } : CAUGHT_UP;
    world.elect();
    world.apply(replace(1, 'n1', 'n4'));
    for (let moment = 0; moment < 6; moment++) {
      await world.scheduler.runFor(2_500);
      world.hidden.add('n4');
      await world.scheduler.runFor(500);
      world.hidden.delete('n4');
    }
    await world.until(() => world.nodesOf(1).includes('n4'), 'n4 is no member');
    expect(wasAborted(world)).toBe(false);
  });

  it('proceeds past a lagging learner and places nothing more on its node', async () => {
    const world = await MemberWorld.make(3, 2, 2, SETTINGS);
    world.elect();
    await untilSettled(world);
    const out = world.nodesOf(1)[0]!;
    const into = ['n5', 'n4', 'n3', 'n2'].find((node) => !world.nodesOf(1).includes(node))!;
    const before = triesOn(world, into);
    // Writes arrive as fast as the learner catches up.
    world.progress = (node, ageMs) => (node === into ? { match: ageMs, behind: 100, frames: 0 } : CAUGHT_UP);
    expect(world.apply(replace(1, out, into)).kind).toBe('change_started');
    const drained = world.nodesOf(2).find((node) => node !== into)!;
    world.apply({ kind: 'drain_node', node: drained });
    await world.until(() => !world.nodesOf(2).includes(drained), `${drained} keeps s2`, 30_000);
    expect(world.controller.machine.changes().map(({ group }) => group)).toContain(1);
    expect(wasAborted(world)).toBe(false);
    expect(triesOn(world, into)).toBe(before + 1);
  });

  it('skips a group without a quorum and rebuilds the others', async () => {
    const world = await MemberWorld.make(4, 2, 2, SETTINGS);
    world.elect();
    await untilSettled(world);
    const remove = world.nodesOf(1).slice(0, 1);
    world.apply({ kind: 'change_members', group: 1, add: [], remove, replicas: 2, cause: 'manual' });
    await untilSettled(world);
    const pair = world.nodesOf(1) as [string, string];
    // Pick the one that is also a controller member.
    const lost = world.nodesOf(0).includes(pair[0]) ? pair[0] : pair[1];
    expect(world.nodesOf(0)).toContain(lost);
    lose(world, lost);
    await world.until(() => !world.nodesOf(0).includes(lost) && world.isSettled(), 'the controller is not rebuilt');
    await world.scheduler.runFor(30_000);
    expect(world.nodesOf(1)).toEqual(pair);
    expect(world.controller.machine.changes()).toEqual([]);
  });

  it('aborts a change whose target has no quorum, then continues with repairs', async () => {
    const world = await MemberWorld.make(3, 2, 1, SETTINGS);
    world.elect();
    await untilSettled(world);
    const [, lost, out] = world.nodesOf(1) as [string, string, string];
    world.goDown(lost);
    world.apply({ kind: 'change_members', group: 1, add: [], remove: [out], replicas: 2, cause: 'manual' });
    world.apply({ kind: 'change_settings', rebuildAfterMs: REBUILD_AFTER_MS });
    await world.until(() => !isInAnyGroup(world, lost) && world.isSettled(), `${lost} is not replaced`);
    expect(wasAborted(world)).toBe(true);
    expect(world.nodesOf(1)).toContain(out);
    world.expectConsistent();
  });

  it('backs off transfers to a leader that keeps stepping down, and resets once it is stable', {
    tags: 'slow',
  }, async () => {
    const world = await MemberWorld.make(3, 3, 0, SETTINGS);
    world.elect();
    // Avoid the controller leader's node: losing it would reset the driver's backoff.
    const shard = world.controller.map.shards.find(({ members }) => members[0]!.node !== 'n1')!;
    const [successor, other] = shard.members as [ShardMember, ShardMember];
    const leads = (): boolean => world.groups.get(shard.id)!.leader === successor.replica;
    const lose = () => world.deliverStep(shard.id, { kind: 'transfer', to: other.node });
    let [transfers, keeps] = [0, false];
    world.fault = ({ what, group }) => {
      if (what !== 'step transfer' || group !== shard.id) return {};
      transfers++;
      if (!keeps) world.scheduler.after(3_000, lose);
      return {};
    };
    lose();
    await world.scheduler.runFor(2 * HOUR_MS);
    expect(transfers).toBeGreaterThan(5);
    expect(transfers).toBeLessThan(10);
    keeps = true;
    await world.scheduler.runFor(HOUR_MS);
    expect(leads()).toBe(true);
    for (let i = 0; i < 2; i++) {
      world.goDown(successor.node);
      await world.until(() => world.membershipOf(shard.id).leader !== successor.replica, 'nobody else leads');
      world.comeBack(successor.node);
      await world.scheduler.runFor(3_000);
      expect(leads()).toBe(true);
      await world.scheduler.runFor(HOUR_MS / 10);
    }
  });

  it('replaces a member removed by a late step of an aborted change', async () => {
    const world = await MemberWorld.make(3, 1, 1, SETTINGS);
    world.elect();
    await untilSettled(world);
    const [, lost, out] = groupOf(world.controller.map, 1)!.members as [ShardMember, ShardMember, ShardMember];
    world.goDown(lost.node);
    world.apply({ kind: 'change_members', group: 1, add: [], remove: [out.node], replicas: 2, cause: 'manual' });
    await untilSettled(world);
    expect(wasAborted(world)).toBe(true);
    world.comeBack(lost.node);
    const late = { steps: [{ op: 'remove', id: out.replica }], transition: 'auto' } as const;
    expect(world.deliverStep(1, { kind: 'change', change: late })).toEqual({ kind: 'begun' });
    await untilSettled(world);
    expect(world.nodesOf(1)).toHaveLength(3);
    world.expectConsistent();
  });

  it('rolls forward an aborted change that the group had already applied', async () => {
    const world = await MemberWorld.make(3, 1, 1, SETTINGS);
    world.elect();
    world.apply(replace(1, 'n3', 'n4'));
    // The driver sees an unresponsive learner and lost steps.
    world.hidden.add('n4');
    const taken = () => {
      const [change] = world.controller.machine.changes();
      const step = nextMemberStep({ target: change!.abandoned! }, world.membershipOf(1), new Set());
      expect(world.deliverStep(1, step)).toEqual({ kind: 'begun' });
    };
    world.fault = (call): Fault => {
      const isPromotion = call.what === 'step change' && world.groups.get(1)!.conf.learners.length > 0;
      if (call.what === 'propose give_up_members') world.scheduler.after(5, taken);
      return isPromotion ? { request: 'lost' } : {};
    };
    await untilSettled(world);
    expect(world.nodesOf(1)).toEqual(['n1', 'n2', 'n4']);
    world.expectConsistent();
  });

  it('records a completed change although an abort overtakes the report', async () => {
    const world = await MemberWorld.make(3, 1, 1, SETTINGS);
    world.elect();
    world.apply(replace(1, 'n3', 'n4'));
    const [change] = world.controller.machine.changes();
    world.fault = (call): Fault => {
      if (call.what === 'propose members_changed')
        world.apply({ kind: 'give_up_members', change: change!.id, reason: 'cancelled' });
      return {};
    };
    await world.until(
      () => !world.controller.machine.changes().some(({ id }) => id === change!.id),
      'the change does not end',
    );
    expect(world.nodesOf(1)).toEqual(['n1', 'n2', 'n4']);
    world.fault = () => ({});
    await untilSettled(world);
    world.expectConsistent();
  });
});

describe('random faults', () => {
  it.each([1, 2, 3, 4, 5, 6])('groups converge to the map (seed %i)', { tags: 'slow' }, async (seed) => {
    const world = await MemberWorld.make(3, 3, 2, SETTINGS);
    const random = world.random.fork(seed);
    let healed = false;
    world.fault = (): Fault => {
      if (healed) return {};
      return {
        request: random.chance(0.05) ? 'lost' : 'arrives',
        response: random.chance(0.05) ? 'lost' : 'arrives',
        ...(random.chance(0.1) ? { duplicateAfterMs: random.between(1, 8_000) } : {}),
      };
    };
    world.elect();
    world.apply({ kind: 'change_settings', rebuildAfterMs: REBUILD_AFTER_MS });
    for (let turn = 0; turn < 6; turn++) {
      const node = random.pick(['n1', 'n2', 'n3', 'n4', 'n5']);
      world.goDown(node);
      for (let fault = 0; fault < 4; fault++) {
        await world.scheduler.runFor(random.between(50, 1_500));
        if (random.chance(0.4)) {
          if (random.chance(0.5)) world.crash();
          else world.cutOff();
          await world.scheduler.runFor(random.between(0, 300));
          world.elect();
        }
        const group = random.int(1, 3);
        const others = ['n1', 'n2', 'n3', 'n4', 'n5'].filter((id) => !world.nodesOf(group).includes(id));
        if (random.chance(0.5)) world.apply(replace(group, random.pick(world.nodesOf(group)), random.pick(others)));
      }
      world.comeBack(node);
    }
    healed = true;
    await world.scheduler.runFor(10_000);
    await untilSettled(world);
    world.expectConsistent();
  });
});

describe('operator requests', () => {
  it('completes a drain after a conflicting second drain is rejected', async () => {
    // Two-replica shards and one empty node.
    const world = await MemberWorld.make(2, 2, 0);
    for (const shard of world.controller.map.shards)
      world.controller.apply({ kind: 'change_members', group: shard.id, add: [], remove: [], replicas: 2, cause: 'x' });
    for (const { id } of world.controller.machine.changes())
      world.controller.apply({ kind: 'members_changed', change: id });
    world.controller.apply({ kind: 'register_node', node: nodeOf('n3') });
    expect(world.apply({ kind: 'drain_node', node: 'n2' }).kind).toBe('ok');
    const second = world.apply({ kind: 'drain_node', node: 'n3' });
    world.elect();
    const before = world.controller.index;
    await world.scheduler.runFor(600_000);
    expect([second.kind, world.controller.map.draining]).toEqual(['plan_impossible', []]);
    expect(world.controller.index - before).toBeLessThan(20);
  });

  it('drains a node while a shrinking plan is paused', { tags: 'slow' }, async () => {
    const world = await MemberWorld.make(4, 4, 0);
    expect(world.apply({ kind: 'reshard', shards: 2 }).kind).toBe('plan_started');
    const plan = world.controller.latest;
    expect(world.apply({ kind: 'plan_control', plan: plan.id, action: 'pause' }).kind).toBe('ok');
    expect(world.apply({ kind: 'drain_node', node: 'n1' }).kind).toBe('ok');
    world.elect();
    await world.scheduler.runFor(3_600_000);
    expect(world.controller.map.draining).toEqual([]);
  });

  it('does not undo a manual replica move', async () => {
    const world = await MemberWorld.make(4, 4, 0);
    world.elect();
    await world.scheduler.runFor(60_000);
    const members = world.nodesOf(1);
    const to = nodesOf(4).find(({ id }) => !members.includes(id))!.id;
    const from = members[2]!;
    expect(world.apply({ kind: 'change_members', group: 1, add: [to], remove: [from], cause: 'manual' }).kind).toBe(
      'change_started',
    );
    await world.scheduler.runFor(60_000);
    expect(world.nodesOf(1)).toContain(to);
    expect(world.nodesOf(1)).not.toContain(from);
  });

  it('starts a drain promptly although many shards have no quorum', async () => {
    const world = await MemberWorld.make(6, 200, 0);
    const down = ['n5', 'n6'];
    const lost = groupsOf(world.controller.map).filter(
      ([, { members }]) => members.filter(({ node }) => down.includes(node)).length > 1,
    );
    expect(lost.length).toBeGreaterThan(20);
    for (const node of down) world.goDown(node);
    world.elect();
    // Let the driver find that no repair is due.
    await world.scheduler.runFor(10_000);
    const requestedMs = world.clock.monotonicMs();
    expect(world.apply({ kind: 'drain_node', node: 'n1' }).kind).toBe('ok');
    await world.scheduler.runWhile(
      () => world.controller.machine.changes().length === 0 && world.clock.monotonicMs() < requestedMs + 600_000,
    );
    const waitedMs = world.clock.monotonicMs() - requestedMs;
    expect(waitedMs).toBeLessThan(10_000);
  });
});
