/** A cut-over comes late, and the controller loses its majority: the source's leader thaws by itself. */
import { expect, it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.js';
import { endsWell, moveBesideController } from './move-beside-controller.js';

/** Freezes the slot with the source leader cut off from the destination, then takes the controller's quorum away. */
async function frozenAlone(seed: number) {
  const move = await moveBesideController(seed);
  const { cluster, from, to, doomed, slot } = move;
  const state = (shard: number): SlotState => cluster.shard(shard).stateOf(slot);
  await cluster.until(() => state(from.id) === SlotState.Exporting, 'the copy');
  await cluster.until(() => state(to.id) === SlotState.Importing, 'the first page');
  await cluster.scheduler.runFor(6);
  cluster.isolate(cluster.leaderOf(from.id)!, to.nodes);
  await cluster.until(() => state(from.id) === SlotState.Frozen, 'the freeze', 1000);
  for (const node of doomed) cluster.kill(node);
  await cluster.scheduler.runFor(500);
  return { ...move, state };
}

it.each([
  ['the install is late', 1, false],
  ['the install is lost', 1, true],
  ['the install is lost', 2, true],
])(
  'serves frozen slots again within seconds if %s (seed %i)',
  async (_, seed, isLost) => {
    const move = await frozenAlone(seed);
    const { cluster, from, to, state } = move;
    // A restart drops the messages in flight.
    for (const node of isLost ? to.nodes : []) {
      cluster.kill(node);
      await cluster.start(node);
    }
    cluster.heal();
    expect(state(from.id)).toBe(SlotState.Frozen);
    await cluster.scheduler.runFor(10_000);
    expect(state(to.id)).toBe(isLost ? SlotState.Importing : SlotState.Own);
    await endsWell(move, move.at, move.doomed);
  },
);

it('keeps slots frozen while the destination, which may install them, is unreachable', async () => {
  const move = await frozenAlone(1);
  const { cluster, from, to, state } = move;
  // Prevent relaying.
  for (const node of from.nodes) cluster.isolate(node, to.nodes);
  await cluster.scheduler.runFor(20_000);
  expect(state(from.id)).toBe(SlotState.Frozen);
  cluster.heal();
  await cluster.scheduler.runFor(10_000);
  await endsWell(move, move.at, move.doomed);
});
