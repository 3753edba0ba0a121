/** Amid a copy the destination loses its majority, and the controller its leader: whoever drives next does not know whether anything is frozen. */
import { expect, it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.js';
import { endsWell, moveBesideController } from './move-beside-controller.js';

it.each([
  ['', false],
  [', after a source leader change', true],
])(
  'aborts an export when the destination and the controller leader fail%s',
  async (_, isDeposed) => {
    const move = await moveBesideController(1);
    const { cluster, from, to, slot } = move;
    const state = (shard: number): number => cluster.shard(shard).stateOf(slot);
    await cluster.until(() => state(to.id) === SlotState.Importing, 'the first page');
    const source = cluster.leaderOf(from.id)!;
    const at = from.nodes.find((node) => node !== source)!;
    const away = [cluster.leaderOf(0)!, ...to.nodes.slice(0, 2), ...(isDeposed ? [source] : [])];
    for (const node of new Set(away)) cluster.kill(node);
    await cluster.scheduler.runFor(240_000);
    expect(cluster.leaderOf(0)).not.toBe(null);
    expect(state(from.id)).toBe(SlotState.Own);
    await endsWell(move, at, new Set(away));
  },
  120_000,
);
