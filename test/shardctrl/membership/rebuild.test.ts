/** Decisions to rebuild the replicas of down nodes. */

import { describe, expect, it } from 'vitest';
import { lostReplicas, type MemberChange, rebuildView, type ShardMap } from '../../../src/shardctrl/index.ts';
import { nextRebuild, type RebuildView } from '../../../src/shardctrl/membership/rebuild.ts';
import { mapOf } from '../support/map-of.ts';

const LIMIT_MS = 600_000;
const THREE = ['n1', 'n2', 'n3'];
const FOUR = [...THREE, 'n4'];
const FIVE = [...FOUR, 'n5'];

interface Conditions {
  /** Nodes that are down, and for how long. */
  readonly down?: Readonly<Record<string, number>>;
  /** Unhealthy, but not yet down. */
  readonly suspect?: readonly string[];
  readonly changes?: readonly MemberChange[];
  readonly retiring?: readonly number[];
  readonly limitMs?: number | null;
}

const viewOf = (map: ShardMap, { down = {}, suspect = [], changes = [], retiring, limitMs }: Conditions): RebuildView =>
  rebuildView({
    map,
    changes,
    plan: retiring === undefined ? null : { retiring, status: 'running' },
    settings: { rebuildAfterMs: limitMs === undefined ? LIMIT_MS : limitMs },
    healthy: (node) => down[node] === undefined && !suspect.includes(node),
    downForMs: (node) => down[node] ?? null,
  });

const next = (map: ShardMap, conditions: Conditions) => nextRebuild(viewOf(map, conditions));

/** The status of each lost replica, by `group/node`. */
const statuses = (map: ShardMap, conditions: Conditions) =>
  Object.fromEntries(
    lostReplicas(viewOf(map, conditions)).map(({ group, node, status }) => [`${group}/${node}`, status]),
  );

const change = (map: ShardMap, group: number, out: string, into: string | null, more: Partial<MemberChange> = {}) => {
  const before = map.shards.find(({ id }) => id === group)!.members;
  const added = into === null ? [] : [{ node: into, replica: 161 }];
  const target = [...before.filter(({ node }) => node !== out), ...added];
  const common = { id: 10, group, before, target, replicas: before.length, startedMs: 0, givenUp: null };
  return { ...common, cause: 'manual', ...more };
};

describe('a replica on a down node', () => {
  const map = mapOf(FOUR, [THREE], { controller: ['n1', 'n2', 'n4'] });

  it('is rebuilt after the configured delay', () => {
    expect(next(map, { down: { n3: LIMIT_MS } })).toMatchObject({
      group: 1,
      add: ['n4'],
      remove: ['n3'],
      rebuild: true,
      cause: 'n4 replaces n3, which is down',
    });
    expect(next(map, { down: { n3: LIMIT_MS - 1 } })).toBeNull();
    expect(statuses(map, { down: { n3: 0 } })).toEqual({ '1/n3': { kind: 'waiting', rebuildAfterMs: LIMIT_MS } });
  });

  it('is not rebuilt while rebuilding is disabled', () => {
    const conditions = { down: { n3: 1e12 }, limitMs: null };
    expect(next(map, conditions)).toBeNull();
    expect(statuses(map, conditions)).toEqual({ '1/n3': { kind: 'not_allowed' } });
  });

  it('is not lost while the node is only suspect', () => {
    expect(statuses(map, { suspect: ['n3'] })).toEqual({});
    expect(next(map, { suspect: ['n3'] })).toBeNull();
  });

  it('stays if no healthy node can take it', () => {
    for (const full of [mapOf(THREE, [THREE]), { ...map, draining: ['n4'] }]) {
      expect(next(full, { down: { n3: LIMIT_MS } })).toBeNull();
      expect(statuses(full, { down: { n3: LIMIT_MS } })['1/n3']).toEqual({ kind: 'no_place' });
    }
    expect(next(map, { down: { n3: LIMIT_MS }, suspect: ['n4'] })).toBeNull();
  });

  it('stays if only excluded nodes are available', () => {
    const avoiding = { ...map, shards: map.shards.map((shard) => ({ ...shard, avoids: ['n4'] })) };
    expect(next(avoiding, { down: { n3: LIMIT_MS } })).toBeNull();
    expect(statuses(avoiding, { down: { n3: LIMIT_MS } })).toEqual({ '1/n3': { kind: 'no_place' } });
  });

  it('stays if the group has no quorum', () => {
    const pair = mapOf(FOUR, [['n1', 'n2'], THREE], { controller: ['n1', 'n3', 'n4'] });
    const conditions = { down: { n2: LIMIT_MS } };
    expect(statuses(pair, conditions)['1/n2']).toEqual({ kind: 'no_majority', healthy: 1, needed: 2 });
    // The other group does not wait for it.
    expect(next(pair, conditions)).toMatchObject({ group: 2, add: ['n4'], remove: ['n2'] });
    // A suspect member does not count towards the quorum either.
    expect(next(map, { down: { n3: LIMIT_MS }, suspect: ['n2'] })).toBeNull();
    expect(statuses(map, { down: { n3: LIMIT_MS }, suspect: ['n1', 'n2'] })['1/n3']).toEqual({
      kind: 'no_majority',
      healthy: 0,
      needed: 2,
    });
  });

  it('waits while its group is changing, retiring or draining', () => {
    const other = change(map, 1, 'n2', 'n4');
    const conditions = { down: { n3: LIMIT_MS } };
    expect(next(map, { ...conditions, changes: [other] })).toBeNull();
    expect(statuses(map, { ...conditions, changes: [other] })['1/n3']).toEqual({ kind: 'busy', cause: other.cause });
    expect(next(map, { ...conditions, retiring: [1] })).toMatchObject({ group: 1, add: ['n4'], remove: ['n3'] });
    const emptied = { ...map, shards: map.shards.map((shard) => ({ ...shard, slots: [] })) };
    expect(next(emptied, { ...conditions, retiring: [1] })).toBeNull();
    expect(statuses(emptied, { ...conditions, retiring: [1] })['1/n3']).toEqual({ kind: 'retiring' });
    expect(statuses({ ...map, draining: ['n3'] }, conditions)['1/n3']).toEqual({ kind: 'draining' });
  });

  it('is reported as rebuilding during any change that removes it, unless aborted', () => {
    const conditions = { down: { n3: LIMIT_MS } };
    const rebuilding = { kind: 'rebuilding', to: ['n4'] };
    expect(statuses(map, { ...conditions, changes: [change(map, 1, 'n3', 'n4')] })['1/n3']).toEqual(rebuilding);
    expect(statuses(map, { ...conditions, limitMs: null, changes: [change(map, 1, 'n3', 'n4')] })['1/n3']).toEqual(
      rebuilding,
    );
    expect(statuses(map, { ...conditions, changes: [change(map, 1, 'n3', null)] })['1/n3']).toEqual({
      kind: 'rebuilding',
      to: [],
    });
    const back = change(map, 1, 'n3', 'n4', { target: map.shards[0]!.members, givenUp: 'n4 was away' });
    expect(statuses(map, { ...conditions, changes: [back] })['1/n3']).toMatchObject({ kind: 'busy' });
  });
});

describe('several lost replicas', () => {
  it('are rebuilt in group order, on the node with the fewest replicas', () => {
    const map = mapOf(FIVE, [['n1', 'n2', 'n3'], ['n2', 'n3', 'n4'], THREE], { controller: ['n1', 'n2', 'n3'] });
    const down = { n3: LIMIT_MS };
    expect(next(map, { down })).toMatchObject({ group: 0, add: ['n5'], remove: ['n3'] });
    const moved = mapOf(FIVE, [['n1', 'n2', 'n3'], ['n2', 'n3', 'n4'], THREE], { controller: ['n1', 'n2', 'n5'] });
    // n5 hosts no shard replica yet.
    expect(next(moved, { down })).toMatchObject({ group: 1, add: ['n5'] });
  });

  it('are rebuilt first in the group closest to losing its quorum', () => {
    const map = mapOf([...FIVE, 'n6'], [FIVE, ['n2', 'n4', 'n5']], { controller: ['n1', 'n2', 'n3'] });
    expect(next(map, { down: { n5: LIMIT_MS } })).toMatchObject({ group: 2, add: ['n6'], remove: ['n5'] });
    // Two of five down is the same margin as one of three.
    expect(next(map, { down: { n4: LIMIT_MS, n5: 5 }, suspect: [] })).toMatchObject({ group: 1, remove: ['n4'] });
  });

  it('avoid the hosts and zones of the remaining members', () => {
    const labels = {
      n1: { host: 'a', zone: 'x' },
      n2: { host: 'b', zone: 'y' },
      n3: { host: 'c', zone: 'z' },
      n4: { host: 'a', zone: 'x' },
      n5: { host: 'd', zone: 'y' },
      n6: { host: 'e', zone: 'z' },
    };
    const map = mapOf([...FIVE, 'n6'], [THREE], { labels, controller: ['n1', 'n2', 'n4'] });
    const down = { n3: LIMIT_MS };
    expect(next(map, { down })).toMatchObject({ add: ['n6'] });
    expect(next(map, { down: { ...down, n6: 5 } })).toMatchObject({ add: ['n5'] });
    // A shared host is better than no replica.
    expect(next(map, { down: { ...down, n6: 5, n5: 5 } })).toMatchObject({ add: ['n4'] });
  });
});
