/** The controller's guards on finalizing an upgrade. */

import { expect, it } from 'vitest';
import { UnsupportedFormatError } from '../../../../src/raft/index.js';
import { DigestedRows, RowKind, rowKey } from '../../../../src/shardctrl/state/controller-rows.js';
import { MemoryController, nodeOf } from '../../support/memory-controller.js';

const raiseOf = ({ map }: MemoryController) =>
  ({ kind: 'raise_level', level: 1, pledged: map.nodes.map(({ incarnation }) => incarnation) }) as const;

it.each([
  ['a node joined', { kind: 'register_node', node: nodeOf('n4') }],
  ['a plan started', { kind: 'reshard', shards: 3 }],
] as const)('changes nothing, not even the clock, if %s after the pledges', async (_, command) => {
  const controller = await MemoryController.cluster(3, 2);
  const raise = raiseOf(controller);
  controller.apply(command);
  const hash = controller.machine.stateHash();
  expect(controller.apply(raise, controller.nowMs + 1).kind).toBe('upgrade_blocked');
  expect(controller.machine.stateHash()).toBe(hash);
});

it('refuses old nodes from the commit on, and activates only a committed level', async () => {
  const controller = await MemoryController.cluster(3, 2);
  const activate = () => controller.apply({ kind: 'activate_level', level: 1 }).kind;
  expect(activate()).toBe('nothing');
  expect(controller.apply(raiseOf(controller)).kind).toBe('ok');
  expect(controller.apply({ kind: 'register_node', node: nodeOf('n4') }).kind).toBe('rejected');
  expect([activate(), activate(), controller.apply(raiseOf(controller)).kind]).toEqual(['ok', 'nothing', 'ok']);
  expect((await controller.reopened()).map).toMatchObject({ epoch: 3, level: 1 });
});

it('reports a state of a newer level as unsupported, although its rows look corrupt', async () => {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply(raiseOf(controller));
  const rows = new DigestedRows(controller.rows);
  const meta = rows.get(rowKey(RowKind.Meta)) as object;
  expect(meta).toMatchObject({ level: 1 });
  rows.put(rowKey(RowKind.Meta), { ...meta, level: 99 });
  rows.put(Buffer.from('!'), {});
  await expect(controller.reopened()).rejects.toThrow(UnsupportedFormatError);
});
