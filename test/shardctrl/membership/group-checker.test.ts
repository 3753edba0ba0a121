/** Round-robin polling keeps idle groups cheap and still finds those that differ from the map. */

import { describe, expect, it } from 'vitest';
import { groupOf } from '../../../src/shardctrl/index.ts';
import { DRIVER_DEFAULTS } from '../../../src/shardctrl/model/driver-settings.ts';
import { MemberWorld } from '../support/member-world.ts';

/** Includes the time the polls take. */
const ROUND_MS = DRIVER_DEFAULTS.groupCheckIntervalMs + 300;

async function idleCluster(shards = 64): Promise<MemberWorld> {
  const world = await MemberWorld.make(3, shards, 0);
  world.elect();
  await world.scheduler.runFor(3 * ROUND_MS);
  return world;
}

/** Records the group of each poll from now on. */
function recordPolls(world: MemberWorld): number[] {
  const polled: number[] = [];
  world.fault = ({ what, group }) => {
    if (what === 'membership') polled.push(group);
    return {};
  };
  return polled;
}

const membersOf = (world: MemberWorld, shard: number) => groupOf(world.controller.map, shard)!.members;
const hasPreferredLeader = (world: MemberWorld, shard: number): boolean =>
  world.membershipOf(shard).leader === membersOf(world, shard)[0]!.replica;

async function moveLeadership(world: MemberWorld, shard: number): Promise<void> {
  world.deliverStep(shard, { kind: 'transfer', to: membersOf(world, shard)[1]!.node });
  await world.until(() => !hasPreferredLeader(world, shard), 'leadership did not move');
}

describe('GroupChecker', () => {
  it.each([64, 200])(
    'polls each of %i matching groups about once in twelve rounds',
    { tags: 'slow' },
    async (shards) => {
      const world = await idleCluster(shards);
      const polled = recordPolls(world);
      await world.scheduler.runFor(12 * ROUND_MS);
      expect(new Set(polled).size).toBe(shards + 1);
      expect(polled.length).toBeLessThan(2 * shards);
    },
  );

  it('restores a preferred leader within twelve rounds', async () => {
    const world = await idleCluster();
    await moveLeadership(world, 60);
    await world.until(() => hasPreferredLeader(world, 60), 'leader not restored', 12 * ROUND_MS);
  });

  it('polls all groups after an unexpected mismatch', async () => {
    const world = await idleCluster();
    for (const shard of [25, 64]) await moveLeadership(world, shard);
    await world.until(() => hasPreferredLeader(world, 25), 'first leader not restored');
    await world.until(() => hasPreferredLeader(world, 64), 'second leader not restored', ROUND_MS);
  });

  it('does not starve a group while restoring the leaderships of a returned node', { tags: 'slow' }, async () => {
    const world = await idleCluster(200);
    world.goDown('n3');
    await world.scheduler.runFor(2 * ROUND_MS);
    world.comeBack('n3');
    await world.scheduler.runFor(3 * ROUND_MS);
    await moveLeadership(world, 1);
    await world.until(() => hasPreferredLeader(world, 1), 'leader not restored', 12 * ROUND_MS);
  });

  it('polls a group with a stray learner every round', async () => {
    const world = await idleCluster();
    const steps = [{ op: 'add_learner', member: { id: 999, node: 'n9' } }] as const;
    world.deliverStep(64, { kind: 'change', change: { steps, transition: 'auto' } });
    world.fault = ({ what }) => (what === 'step change' ? { request: 'lost' } : {});
    await world.until(() => world.calls.includes('step change'), 'learner not found', 12 * ROUND_MS);
    world.fault = () => ({});
    await world.until(() => world.isSettled(), 'learner not removed', ROUND_MS);
  });

  it('polls all groups of an unreachable node', async () => {
    const world = await idleCluster();
    const polled = recordPolls(world);
    world.hidden.add('n3');
    await world.until(() => new Set(polled).size === 65, 'not all groups polled', ROUND_MS);
  });

  it('polls all groups after a map change', async () => {
    const world = await idleCluster();
    const polled = recordPolls(world);
    world.apply({ kind: 'prefer_leader', group: 60, node: membersOf(world, 60)[0]!.node, pinned: true });
    await world.until(() => new Set(polled).size === 65, 'not all groups polled', ROUND_MS);
  });
});
