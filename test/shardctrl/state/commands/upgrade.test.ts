/** The controller's guards on finalizing an upgrade. */

import { expect, it, onTestFinished } from 'vitest';
import { UnsupportedFormatError } from '../../../../src/raft/index.ts';
import { changeSettings } from '../../../../src/shardctrl/state/commands/cluster.ts';
import { DigestedRows, RowKind, rowKey } from '../../../../src/shardctrl/state/controller-rows.ts';
import { gateAtTestLevel, TEST_LEVEL } from '../../../support/test-level.ts';
import { MemoryController, nodeOf } from '../../support/memory-controller.ts';

const raiseOf = ({ map }: MemoryController) =>
  ({ kind: 'raise_level', level: TEST_LEVEL, incarnations: map.nodes.map(({ incarnation }) => incarnation) }) as const;

it.each([
  ['a node joined', { kind: 'register_node', node: nodeOf('n4') }],
  ['a plan started', { kind: 'reshard', shards: 3 }],
] as const)('does not commit a level if %s after the nodes were asked', async (_, command) => {
  const controller = await MemoryController.cluster(3, 2);
  const raise = raiseOf(controller);
  controller.apply(command);
  const { map } = controller;
  expect(controller.apply(raise).kind).toBe('upgrade_blocked');
  expect(controller.map).toBe(map);
});

it('refuses old nodes from the commit on, and activates only a committed level', async () => {
  const controller = await MemoryController.cluster(3, 2);
  const activate = () => controller.apply({ kind: 'activate_level', level: TEST_LEVEL }).kind;
  expect(activate()).toBe('nothing');
  expect(controller.apply(raiseOf(controller)).kind).toBe('ok');
  expect(controller.apply({ kind: 'register_node', node: nodeOf('n4') }).kind).toBe('rejected');
  expect([activate(), activate(), controller.apply(raiseOf(controller)).kind]).toEqual(['ok', 'nothing', 'ok']);
  expect((await controller.reopened()).map).toMatchObject({ epoch: 3, level: TEST_LEVEL });
});

it('applies a gated command only once its level is active', async () => {
  onTestFinished(gateAtTestLevel(changeSettings));
  const controller = await MemoryController.cluster(3, 2);
  const change = () => controller.apply({ kind: 'change_settings', autoReplace: true }).kind;
  controller.apply(raiseOf(controller));
  expect([change(), controller.machine.settings().autoReplace]).toEqual(['upgrade_required', false]);
  controller.apply({ kind: 'activate_level', level: TEST_LEVEL });
  expect([change(), controller.machine.settings().autoReplace]).toEqual(['ok', true]);
});

it('reports a state of a newer level as unsupported, although its rows look corrupt', async () => {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply(raiseOf(controller));
  const rows = new DigestedRows(controller.rows);
  const meta = rows.get(rowKey(RowKind.Meta)) as object;
  expect(meta).toMatchObject({ level: TEST_LEVEL });
  rows.put(rowKey(RowKind.Meta), { ...meta, level: 99 });
  rows.put(Buffer.from('!'), {});
  await expect(controller.reopened()).rejects.toThrow(UnsupportedFormatError);
});
