/** The source leader recovers moves while the controller has no quorum. */
import { expect, it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.js';
import { endsWell, moveBesideController } from './move-beside-controller.js';

it.each([
  ['', false],
  [', after a source leader change', true],
])(
  'aborts an abandoned export%s',
  async (_, isDeposed) => {
    const move = await moveBesideController(1);
    const { cluster, from, to, doomed: controllers, slot } = move;
    const source = cluster.leaderOf(from.id)!;
    const doomed = isDeposed ? [...controllers, source] : controllers;
    const at = from.nodes.find((node) => node !== source)!;
    const state = (shard: number): number => cluster.shard(shard).stateOf(slot);
    await cluster.until(() => state(to.id) === SlotState.Importing, 'the first page');
    for (const node of doomed) cluster.kill(node);
    await cluster.scheduler.runFor(30_000);
    expect(state(from.id)).toBe(SlotState.Exporting);
    await cluster.scheduler.runFor(120_000);
    expect([state(from.id), state(to.id)]).toEqual([SlotState.Own, SlotState.None]);
    await endsWell(move, at, doomed);
  },
  120_000,
);
