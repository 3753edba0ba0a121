/** The condition `ifLayout` of the commands that start a plan, and the feature level of their newer fields. */
import { expect, it } from 'vitest';
import {
  type ControllerCommand,
  controllerCommandSchema,
  FIRST_LEVEL,
  LEVEL_5,
  layoutTag,
  NEWEST_LEVEL,
  requiredLevel,
} from '../../../../src/shardctrl/index.ts';
import { executePlan, MemoryController, nodeOf, nodesOf } from '../../support/memory-controller.ts';

const STARTS = [
  { kind: 'reshard', shards: 3 },
  { kind: 'move', slots: [[0, 9]], to: 2 },
  { kind: 'balance', moves: [{ from: 1, to: 2, slots: [[0, 9]] }], auto: false, cause: '' },
  { kind: 'undo_plan', plan: 'p1' },
] as const satisfies readonly ControllerCommand[];

/** Returns a controller whose latest plan changed nothing, so that another such plan takes over its id. */
async function previewed() {
  const controller = await MemoryController.open();
  controller.apply({ kind: 'init', clusterId: 'c', nodes: nodesOf(5), shards: 2, replicas: 3, level: NEWEST_LEVEL });
  controller.apply({ kind: 'reshard', shards: 2 });
  const { map, machine } = controller;
  return { controller, ifLayout: layoutTag({ map, shareBy: machine.shareBy(), latestPlan: machine.latestPlan() }) };
}

it.each<[string, ControllerCommand]>([
  ['the shards', { kind: 'reshard', shards: 4 }],
  ["a slot's owner", { kind: 'move', slots: [[100, 100]], to: 2 }],
  ['a weight', { kind: 'reshard', shards: 2, keepSlots: true, weights: [[1, 2]] }],
  ['the quantity to share', { kind: 'reshard', shards: 2, keepSlots: true, by: 'keys' }],
  ['a replica count', { kind: 'change_members', group: 1, add: ['n5'], remove: [], replicas: 4, cause: '' }],
  ['the nodes', { kind: 'register_node', node: nodeOf('n6'), supportedLevel: NEWEST_LEVEL }],
  ['the draining nodes', { kind: 'drain_node', node: 'n1' }],
])('starts no plan after a change of %s', async (_, change) => {
  const { controller, ifLayout } = await previewed();
  controller.apply(change);
  if (controller.machine.runningPlan() !== null) executePlan(controller);
  for (const { id } of controller.machine.changes())
    controller.apply({ kind: 'members_changed', change: id, taken: true });
  const { map, latest } = controller;
  for (const start of STARTS) expect(controller.apply({ ...start, ifLayout }).kind, start.kind).toBe('layout_changed');
  expect([controller.map, controller.latest]).toEqual([map, latest]);
});

it('starts a plan after changes that leave its meaning alone', async () => {
  const { controller, ifLayout } = await previewed();
  const { epoch, shards } = controller.map;
  const members = shards[0]!.members.map(({ node }) => node);
  const spare = nodesOf(5).find(({ id }) => !members.includes(id))!.id;
  const changes: ControllerCommand[] = [
    { kind: 'prefer_leader', group: 1, node: members[1]!, pinned: true },
    { kind: 'register_node', node: { ...nodeOf('n1'), http: 'elsewhere:7001' }, supportedLevel: NEWEST_LEVEL },
    { kind: 'change_members', group: 1, add: [spare], remove: [members[0]!], cause: '' },
    { kind: 'balance_settings', auto: true },
    { kind: 'plan_speed', plan: 'p1', fast: true },
  ];
  for (const change of changes) controller.apply(change);
  expect(controller.map.epoch).toBe(epoch + 3);
  expect((await controller.reopened()).apply({ ...STARTS[0], ifLayout }).kind).toBe('plan_started');
});

it('does not start a cancelled plan again for a repeated command', async () => {
  const { controller, ifLayout } = await previewed();
  const start = { ...STARTS[1], ifLayout };
  expect(controller.apply(start)).toMatchObject({ plan: 'p2' });
  controller.apply({ kind: 'plan_control', plan: 'p2', action: 'cancel' });
  controller.apply({ kind: 'plan_finished', plan: 'p2', warnings: [] });
  expect(controller.apply(start)).toEqual({
    kind: 'layout_changed',
    detail: expect.stringContaining('p2 (cancelled)'),
  });
});

it('needs level 5 for the fields that 0.6.0 would ignore', () => {
  const levelOf = (command: ControllerCommand): number => requiredLevel(controllerCommandSchema.parse(command));
  for (const start of STARTS)
    for (const field of [{ ifLayout: 'x' }, { maxLatencyMs: 20 }])
      expect(levelOf({ ...start, ...field })).toBe(LEVEL_5);
  const speeds = [{ fast: true }, { maxLatencyMs: 20 }, { fast: true, maxRate: null }];
  const levels = speeds.map((speed) => levelOf({ kind: 'plan_speed', plan: 'p1', ...speed }));
  expect(levels).toEqual([FIRST_LEVEL, LEVEL_5, LEVEL_5]);
});
