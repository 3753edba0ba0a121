/** The choice of the next automatic membership change. */

import { describe, expect, it } from 'vitest';
import type { ShardMap } from '../../../src/shardctrl/index.ts';
import { drainedNodes, nextRepair } from '../../../src/shardctrl/membership/member-repair.ts';
import { mapOf } from '../support/map-of.ts';

const repair = (map: ShardMap, more: { unreachable?: string[]; busy?: number[]; noPlanRunning?: boolean } = {}) =>
  nextRepair({
    map,
    busy: new Set(more.busy ?? []),
    healthy: (node) => !(more.unreachable ?? []).includes(node),
    noPlanRunning: more.noPlanRunning ?? true,
  });

const THREE = ['n1', 'n2', 'n3'];
const FOUR = [...THREE, 'n4'];

describe('nextRepair', () => {
  it('proposes nothing for a complete, balanced cluster', () => {
    expect(repair(mapOf(THREE, [THREE, THREE]))).toBeNull();
    expect(repair(mapOf(FOUR, [THREE]))).toBeNull();
  });

  it('drains the controller first, onto the node with the fewest replicas', () => {
    const map = mapOf(
      FOUR,
      [
        ['n1', 'n2', 'n3'],
        ['n2', 'n3', 'n4'],
      ],
      { draining: ['n1'] },
    );
    expect(repair(map)).toMatchObject({ group: 0, add: ['n4'], remove: ['n1'] });
    const then = {
      ...map,
      controller: { ...map.controller, members: mapOf(['n2', 'n3', 'n4'], []).controller.members },
    };
    expect(repair(then)).toMatchObject({ group: 1, add: ['n4'], remove: ['n1'] });
    expect(drainedNodes(then)).toEqual([]);
    const last = { ...then, shards: then.shards.slice(1) };
    expect(repair(last)).toBeNull();
    expect(drainedNodes(last)).toEqual(['n1']);
  });

  it('uses an excluded node only if a drain has no other destination', () => {
    const avoiding = (map: ShardMap, node: string): ShardMap => ({
      ...map,
      shards: map.shards.map((shard) => ({ ...shard, avoids: [node] })),
    });
    const lacks = mapOf(THREE, [['n1', 'n2']], { replicas: 3 });
    expect(repair(lacks)).toMatchObject({ group: 1, add: ['n3'] });
    expect(repair(avoiding(lacks, 'n3'))).toBeNull();
    const uneven = mapOf(FOUR, [THREE, THREE, THREE]);
    expect(repair(uneven)).toMatchObject({ add: ['n4'] });
    expect(repair(avoiding(uneven, 'n4'))).toBeNull();
    const drained = mapOf(FOUR, [THREE], { draining: ['n1'], controller: ['n2', 'n3', 'n4'] });
    expect(repair(avoiding(drained, 'n4'))).toMatchObject({ add: ['n4'], remove: ['n1'] });
    const two = mapOf([...FOUR, 'n5'], [THREE], { draining: ['n1'], controller: ['n2', 'n3', 'n4'] });
    expect(repair(avoiding(two, 'n4'))).toMatchObject({ group: 1, add: ['n5'], remove: ['n1'] });
    // The only eligible node is restarting, so the drain waits for it.
    expect(repair(avoiding(two, 'n4'), { unreachable: ['n5'] })).toBeNull();
  });

  it('reuses the zone of the drained replica', () => {
    const labels = { n1: { zone: 'a' }, n2: { zone: 'b' }, n3: { zone: 'c' }, n4: { zone: 'b' }, n5: { zone: 'a' } };
    const map = mapOf([...FOUR, 'n5'], [THREE], { labels, draining: ['n1'], controller: ['n2', 'n3', 'n4'] });
    expect(repair(map)).toMatchObject({ group: 1, add: ['n5'], remove: ['n1'] });
  });

  it('places nothing on unhealthy or draining nodes', () => {
    const map = mapOf(['n1', 'n2', 'n3', 'n4', 'n5'], [THREE], {
      draining: ['n1', 'n4'],
      controller: ['n2', 'n3', 'n5'],
    });
    expect(repair(map)).toMatchObject({ group: 1, add: ['n5'] });
    expect(repair(map, { unreachable: ['n5'] })).toBeNull();
  });

  it('grows a group to its desired size if there are enough nodes', () => {
    const two = mapOf(THREE, [['n1', 'n2']], { replicas: 3, controller: ['n1', 'n2'] });
    expect(repair(two)).toMatchObject({ group: 0, add: ['n3'], remove: [] });
    expect(repair(two, { busy: [0] })).toMatchObject({ group: 1, add: ['n3'], remove: [] });
    expect(repair(mapOf(['n1', 'n2'], [['n1', 'n2']], { replicas: 3 }))).toBeNull();
    // An explicit replica count is kept.
    expect(repair(mapOf(THREE, [['n1', 'n2']], { replicas: 2 }))).toBeNull();
  });

  it('never removes a member that the quorum needs', () => {
    const map = mapOf(THREE, [['n1', 'n2']], { draining: ['n3'], controller: THREE });
    expect(repair(map)).toMatchObject({ group: 0, add: [], remove: ['n3'] });
    expect(repair(map, { unreachable: ['n2'] })).toMatchObject({ remove: ['n2'] });
    const five = [...FOUR, 'n5'];
    const big = mapOf(five, [], { draining: ['n1'], controller: five });
    expect(repair(big, { unreachable: ['n5'] })).toMatchObject({ remove: ['n1'] });
    expect(repair(big, { unreachable: ['n4', 'n5'] })).toMatchObject({ remove: ['n4'] });
  });

  it('skips a group without a quorum', () => {
    const map = mapOf(['n1', 'n2', 'n3', 'n4'], [['n1', 'n2'], THREE], {
      draining: ['n1'],
      controller: ['n2', 'n3', 'n4'],
    });
    expect(repair(map)).toMatchObject({ group: 1 });
    expect(repair(map, { unreachable: ['n2'] })).toMatchObject({ group: 2, add: ['n4'], remove: ['n1'] });
  });

  it('shrinks the controller by an unhealthy member first', () => {
    expect(repair(mapOf(FOUR, [], { controller: FOUR }), { unreachable: ['n2'] })).toMatchObject({ remove: ['n2'] });
  });

  it('gives the controller five members only with five nodes', () => {
    const five = [...FOUR, 'n5'];
    expect(repair(mapOf(five, [], { controller: THREE }))).toMatchObject({ group: 0, add: ['n4', 'n5'], remove: [] });
    expect(repair(mapOf(FOUR, [], { controller: FOUR }))).toMatchObject({ group: 0, add: [], remove: ['n4'] });
  });

  it('drains a controller member without waiting for a fifth', () => {
    const five = [...FOUR, 'n5'];
    const map = mapOf([...five, 'n6'], [], { draining: ['n1'], controller: five });
    expect(repair(map)).toMatchObject({ group: 0, add: ['n6'], remove: ['n1'] });
    expect(repair(map, { unreachable: ['n6'] })).toMatchObject({ group: 0, add: [], remove: ['n1'] });
    expect(repair(map, { unreachable: ['n6', 'n5', 'n4'] })).toBeNull();
    const four = mapOf([...five, 'n6'], [], { draining: ['n1'], controller: ['n2', 'n3', 'n4', 'n5'] });
    expect(repair(four, { unreachable: ['n6'] })).toBeNull();
    expect(repair(four)).toMatchObject({ group: 0, add: ['n6'], remove: [] });
    // A controller of three waits for the replacement.
    expect(repair(mapOf(FOUR, [], { draining: ['n1'], controller: THREE }), { unreachable: ['n4'] })).toBeNull();
  });

  it('spreads replicas to a new node only when the cluster is quiescent', () => {
    const map = mapOf(FOUR, [THREE, THREE, THREE]);
    expect(repair(map)).toMatchObject({ group: 1, add: ['n4'], remove: ['n3'] });
    expect(repair(map, { noPlanRunning: false })).toBeNull();
    expect(repair(map, { unreachable: ['n2'] })).toBeNull();
    expect(repair(map, { busy: [3] })).toBeNull();
  });

  it('does not increase colocation when spreading', () => {
    const labels = { n1: { host: 'a' }, n2: { host: 'b' }, n3: { host: 'c' }, n4: { host: 'a' } };
    // n4 shares a host with n1, so it can only replace n1.
    expect(repair(mapOf(FOUR, [THREE, THREE, THREE], { labels }))).toMatchObject({ add: ['n4'], remove: ['n1'] });
  });
});
