import { expect, it } from 'vitest';
import type { Capacity } from '../../../src/shardctrl/membership/headroom.ts';
import { ObstacleTracker } from '../../../src/shardctrl/membership/obstacles.ts';
import { rebuildView } from '../../../src/shardctrl/membership/rebuild.ts';
import { MemoryController, nodeOf } from '../support/memory-controller.ts';

it('names the paused plan that keeps a new node empty', async () => {
  const controller = await MemoryController.cluster(3, 4);
  const obstacles = () => {
    const { map, machine } = controller;
    const [plan, settings] = [machine.runningPlan(), machine.settings()];
    const capacity: Capacity = { map, disks: new Map(), maxReplicas: () => 100, describeExcess: () => '' };
    const view = rebuildView({ map, changes: [], plan, settings, healthy: () => true, downForMs: () => null });
    const tracker = new ObstacleTracker(() => {});
    tracker.update(view, capacity, plan);
    return tracker.obstacles;
  };
  controller.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
  controller.apply({ kind: 'plan_control', plan: 'p1', action: 'pause' });
  expect(obstacles()).toEqual([]);
  controller.apply({ kind: 'register_node', node: nodeOf('n4') });
  expect(obstacles()).toEqual([{ task: 'moving replicas to n4', reason: 'plan p1 is paused' }]);
});
