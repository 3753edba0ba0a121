/** A cut-over comes late, and the controller loses its majority: the source's leader thaws by itself. */
import { expect, it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.js';
import { endsWell, moveBesideController } from './move-beside-controller.js';

/** The source has frozen the slot, its destination does not hear from it, and most of the controller is gone. */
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
  ['Install arrives late', 1, false],
  ['Install is lost', 1, true],
  ['Install is lost', 2, true],
])(
  '%s (%i): slots are served within seconds, and the plan goes on when the controller is back',
  async (_, seed, isLost) => {
    const move = await frozenAlone(seed);
    const { cluster, from, to, state } = move;
    // What is on its way to a process that ends is lost.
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

it('F51 slots stay frozen for as long as their destination says nothing: it may be about to install them', async () => {
  const move = await frozenAlone(1);
  const { cluster, from, to, state } = move;
  // Else others would pass on what the two shards have to say to each other.
  for (const node of from.nodes) cluster.isolate(node, to.nodes);
  await cluster.scheduler.runFor(20_000);
  expect(state(from.id)).toBe(SlotState.Frozen);
  cluster.heal();
  await cluster.scheduler.runFor(10_000);
  await endsWell(move, move.at, move.doomed);
});
