/** Many shards with which all is well are left alone (F46), and what gets out of order among them is mended all the same. */
import { describe, expect, it } from 'vitest';
import { groupOf } from '../../src/shardctrl/index.js';
import { DRIVER_DEFAULTS } from '../../src/shardctrl/model/driver-settings.js';
import { MemberWorld } from './member-world.js';

/** With the time that its questions take. */
const ROUND_MS = DRIVER_DEFAULTS.groupCheckIntervalMs + 300;

async function atRest(shards = 64): Promise<MemberWorld> {
  const world = await MemberWorld.make(3, shards, 0);
  world.elect();
  await world.scheduler.runFor(3 * ROUND_MS);
  return world;
}

/** The groups that are asked from now on, once for each question. */
function questions(world: MemberWorld): number[] {
  const asked: number[] = [];
  world.fate = ({ what, group }) => {
    if (what === 'membership') asked.push(group);
    return {};
  };
  return asked;
}

const membersOf = (world: MemberWorld, shard: number) => groupOf(world.controller.map, shard)!.members;
const isLedWell = (world: MemberWorld, shard: number): boolean =>
  world.membershipOf(shard).leader === membersOf(world, shard)[0]!.replica;

async function mislead(world: MemberWorld, shard: number): Promise<void> {
  world.order(shard, { kind: 'transfer', to: membersOf(world, shard)[1]!.node });
  await world.until(() => !isLedWell(world, shard), 'another leads');
}

describe('groups that were found in order', () => {
  it.each([64, 200])('of %i each is asked about once in twelve rounds', async (shards) => {
    const world = await atRest(shards);
    const asked = questions(world);
    await world.scheduler.runFor(12 * ROUND_MS);
    expect(new Set(asked).size).toBe(shards + 1);
    expect(asked.length).toBeLessThan(2 * shards);
  });

  it('one that gets another leader, unnoticed, has its own back within twelve rounds', async () => {
    const world = await atRest();
    await mislead(world, 60);
    await world.until(() => isLedWell(world, 60), 'its own leads', 12 * ROUND_MS);
  });

  it('where one is found out of order, the others do not wait for their turn', async () => {
    const world = await atRest();
    for (const shard of [25, 64]) await mislead(world, shard);
    await world.until(() => isLedWell(world, 25), 'the first is found');
    await world.until(() => isLedWell(world, 64), 'the second follows', ROUND_MS);
  });

  it('one that gets another leader does not wait until a node that has come back has all of its own', async () => {
    const world = await atRest(200);
    world.goDown('n3');
    await world.scheduler.runFor(2 * ROUND_MS);
    world.comeBack('n3');
    await world.scheduler.runFor(3 * ROUND_MS);
    await mislead(world, 1);
    await world.until(() => isLedWell(world, 1), 'its own leads', 12 * ROUND_MS);
  });

  it('one with a learner that it does not get rid of is asked in each round', async () => {
    const world = await atRest();
    const steps = [{ op: 'add_learner', member: { id: 999, node: 'n9' } }] as const;
    world.order(64, { kind: 'change', change: { steps, transition: 'auto' } });
    world.fate = ({ what }) => (what === 'step change' ? { request: 'lost' } : {});
    await world.until(() => world.calls.includes('step change'), 'it is found', 12 * ROUND_MS);
    world.fate = () => ({});
    await world.until(() => world.isSettled(), 'it is gone', ROUND_MS);
  });

  it('all are asked when one of their nodes is not heard', async () => {
    const world = await atRest();
    const asked = questions(world);
    world.hidden.add('n3');
    await world.until(() => new Set(asked).size === 65, 'all are asked', ROUND_MS);
  });

  it('all are asked when the map has changed', async () => {
    const world = await atRest();
    const asked = questions(world);
    world.apply({ kind: 'prefer_leader', group: 60, node: membersOf(world, 60)[0]!.node, pinned: true });
    await world.until(() => new Set(asked).size === 65, 'all are asked', ROUND_MS);
  });
});
