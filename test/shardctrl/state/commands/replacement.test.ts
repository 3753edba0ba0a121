/** Replacement and rebuild commands, including late and duplicate ones. */

import { expect, it } from 'vitest';
import { groupOf } from '../../../../src/shardctrl/index.ts';
import { MemoryController, nodesOf } from '../../support/memory-controller.ts';

const OLD = 'incarnation-n3';
const REPLACE = { kind: 'replace_node', node: 'n3', incarnation: OLD, automatic: false } as const;
const READMIT = { kind: 'readmit_node', node: 'n3', from: OLD, to: 'new' } as const;

async function cluster(): Promise<MemoryController> {
  const controller = await MemoryController.open();
  controller.apply({ kind: 'init', clusterId: 'c', nodes: nodesOf(5), shards: 1, replicas: 5 });
  return controller;
}

/** Starts a rebuild and completes its removal. */
function remove(controller: MemoryController, group: number, node: string): string {
  const seen = groupOf(controller.map, group)!.members.map(({ replica }) => replica);
  const result = controller.apply({ kind: 'rebuild_replica', group, node, seen, cause: 'lost' });
  if (result.kind === 'change_started') controller.apply({ kind: 'members_changed', change: result.change });
  return result.kind;
}

it('admits an unused incarnation once no group lists the node, and ignores duplicates', async () => {
  const controller = await cluster();
  controller.apply(REPLACE);
  for (const group of [0, 1]) {
    expect(controller.apply(READMIT)).toEqual({ kind: 'nothing', detail: 'n3 still has replicas' });
    remove(controller, group, 'n3');
  }
  const add = { kind: 'change_members', group: 1, add: ['n3'], remove: [], cause: '' } as const;
  expect(controller.apply(add).kind).toBe('plan_impossible');
  expect(controller.apply({ ...READMIT, to: 'incarnation-n1' }).kind).toBe('nothing');
  expect(controller.apply(READMIT).kind).toBe('ok');
  expect(controller.apply(REPLACE)).toMatchObject({ changed: false });
  controller.apply({ ...REPLACE, incarnation: 'new' });
  for (const late of [{ to: 'newer' }, { from: 'new', to: OLD }])
    expect(controller.apply({ ...READMIT, ...late }).kind).toBe('nothing');
  expect((await MemoryController.open(controller.rows)).map).toEqual(controller.map);
});

it('replaces automatically only while the setting is on, which other changes preserve', async () => {
  const controller = await cluster();
  expect(controller.apply({ ...REPLACE, automatic: true }).kind).toBe('nothing');
  controller.apply({ kind: 'change_settings', autoReplace: true });
  controller.apply({ kind: 'change_settings', rebuildAfterMs: 5_000 });
  expect(controller.apply({ ...REPLACE, automatic: true })).toMatchObject({ changed: true });
});

it('rebuilds one corrupt replica of a group at a time', async () => {
  const controller = await cluster();
  expect([remove(controller, 1, 'n3'), remove(controller, 1, 'n4')]).toEqual(['change_started', 'nothing']);
});
