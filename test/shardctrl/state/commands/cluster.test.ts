/** Commands that create the cluster, register nodes and change settings. */

import { describe, expect, it } from 'vitest';
import { type ControllerCommand, formatSlots } from '../../../../src/shardctrl/index.ts';
import { MemoryController, nodeOf, nodesOf } from '../../support/memory-controller.ts';

const MINUTE_MS = 60_000;

describe('init', () => {
  it('BasicJoinLeave: divides all slots evenly at epoch 1', async () => {
    const controller = await MemoryController.cluster(3, 4);
    expect(controller.map.epoch).toBe(1);
    expect(controller.map.shards.map((shard) => formatSlots(shard.slots))).toEqual([
      '0-4095',
      '4096-8191',
      '8192-12287',
      '12288-16383',
    ]);
    for (const shard of controller.map.shards) {
      expect(shard.members.map((member) => member.node).sort()).toEqual(['n1', 'n2', 'n3']);
    }
    expect(controller.map.shards.map((shard) => shard.members[0]!.node)).toEqual(['n1', 'n2', 'n3', 'n1']);
  });

  it('takes effect only once', async () => {
    const controller = await MemoryController.cluster(3, 2);
    const again: ControllerCommand = { kind: 'init', clusterId: 'other', nodes: nodesOf(3), shards: 5, replicas: 3 };
    expect(controller.apply(again)).toEqual({ kind: 'already_initialised', clusterId: 'c' });
    expect(controller.map.shards).toHaveLength(2);
  });

  it.each([
    [1, null],
    [2, 5_000],
  ])('at level %i, starts with an auto-split size of %s', async (level, expected) => {
    const controller = await MemoryController.open();
    for (const autoSplitBytes of [5_000, 9_000])
      controller.apply({
        kind: 'init',
        clusterId: 'c',
        nodes: nodesOf(3),
        shards: 1,
        replicas: 3,
        level,
        autoSplitBytes,
      });
    expect(controller.machine.settings().autoSplitBytes).toBe(expected);
  });

  it('rejects too few, duplicate or cloned nodes', async () => {
    const controller = await MemoryController.open();
    const init = (nodes: ReturnType<typeof nodesOf>, replicas: number | null) =>
      controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 1, replicas });
    expect(init(nodesOf(2), 3)).toMatchObject({ kind: 'plan_impossible' });
    expect(init([nodeOf('n1'), nodeOf('n1')], null)).toMatchObject({ kind: 'rejected' });
    expect(init([nodeOf('n1'), { ...nodeOf('n2'), incarnation: 'incarnation-n1' }], null)).toMatchObject({
      kind: 'rejected',
    });
    expect(controller.machine.map()).toBeNull();
    expect(controller.apply({ kind: 'reshard', shards: 2 })).toEqual({ kind: 'not_initialised' });
  });
});

describe('register_node', () => {
  it('rejects a changed or duplicate incarnation', async () => {
    const controller = await MemoryController.cluster(3, 1);
    const wiped = { ...nodeOf('n2'), incarnation: 'new' };
    const result = controller.apply({ kind: 'register_node', node: wiped });
    expect(result).toMatchObject({ kind: 'rejected', reason: expect.stringContaining('n2') });
    const copied = { ...nodeOf('n9'), incarnation: 'incarnation-n2' };
    expect(controller.apply({ kind: 'register_node', node: copied })).toMatchObject({ kind: 'rejected' });
    expect(controller.map.epoch).toBe(1);
  });

  it('creates an epoch for each new or changed node', async () => {
    const controller = await MemoryController.cluster(3, 1);
    const moved = { ...nodeOf('n2'), http: 'elsewhere:1' };
    expect(controller.apply({ kind: 'register_node', node: moved })).toEqual({
      kind: 'registered',
      epoch: 2,
      changed: true,
    });
    expect(controller.apply({ kind: 'register_node', node: moved })).toEqual({
      kind: 'registered',
      epoch: 2,
      changed: false,
    });
    controller.apply({ kind: 'register_node', node: nodeOf('n10') });
    controller.apply({ kind: 'register_node', node: nodeOf('n4') });
    expect(controller.map.nodes.map((node) => node.id)).toEqual(['n1', 'n2', 'n3', 'n4', 'n10']);
    expect(controller.map.nodes[1]!.http).toBe('elsewhere:1');
    expect(controller.map.epoch).toBe(4);
  });
});

describe('settings', () => {
  it('disable rebuilding by default', async () => {
    const controller = await MemoryController.cluster(3, 1);
    expect(controller.machine.settings()).toMatchObject({ rebuildAfterMs: null });
    expect((await controller.reopened()).machine.settings()).toMatchObject({ rebuildAfterMs: null });
  });

  it('persist across restarts', async () => {
    const controller = await MemoryController.cluster(3, 1);
    expect(controller.apply({ kind: 'change_settings', rebuildAfterMs: MINUTE_MS })).toEqual({ kind: 'ok' });
    const other = await controller.reopened();
    expect(other.machine.settings()).toMatchObject({ rebuildAfterMs: MINUTE_MS });
    expect(other.machine.stateHash()).toBe(controller.machine.stateHash());
    other.apply({ kind: 'change_settings', rebuildAfterMs: null });
    expect((await other.reopened()).machine.settings()).toMatchObject({ rebuildAfterMs: null });
  });

  it('are idempotent and create no epoch', async () => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'change_settings', rebuildAfterMs: MINUTE_MS }, 5_000);
    const before = controller.machine.stateHash();
    controller.apply({ kind: 'change_settings', rebuildAfterMs: MINUTE_MS }, 5_000);
    expect(controller.machine.stateHash()).toBe(before);
    expect(controller.map.epoch).toBe(1);
  });

  it.each([0, -1, 999, 1_000.5])('reject a rebuild delay of %s', async (rebuildAfterMs) => {
    const controller = await MemoryController.cluster(3, 1);
    expect(controller.apply({ kind: 'change_settings', rebuildAfterMs })).toMatchObject({
      kind: 'malformed',
    });
    expect(controller.machine.settings()).toMatchObject({ rebuildAfterMs: null });
  });

  it('cannot be changed before init', async () => {
    const controller = await MemoryController.open();
    expect(controller.apply({ kind: 'change_settings', rebuildAfterMs: null })).toEqual({ kind: 'not_initialised' });
  });
});
