/** The controller loses its majority amid a copy: the source does not note changes for a move that nobody drives. */
import { expect, it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.js';
import { endsWell, moveBesideController } from './move-beside-controller.js';

it.each([
  ['', false],
  [', also where the source has another leader by then', true],
])(
  'what is exported and copied by nobody any more is undone, and moves when the controller is back%s',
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
