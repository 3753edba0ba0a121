/** Slots are frozen, the controller loses its majority, and the source its leader: its next leader does not know the destination. */
import { it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.js';
import { endsWell, moveBesideController } from './move-beside-controller.js';

it('thaws slots frozen by a previous source leader', async () => {
  const move = await moveBesideController(1);
  const { cluster, from, to, doomed, slot } = move;
  const source = cluster.leaderOf(from.id)!;
  const state = (): number => cluster.shard(from.id).stateOf(slot);
  await cluster.until(() => cluster.shard(to.id).stateOf(slot) === SlotState.Importing, 'the first page');
  await cluster.scheduler.runFor(6);
  cluster.isolate(source, to.nodes);
  await cluster.until(() => state() === SlotState.Frozen, 'the freeze', 1000);
  for (const node of [...doomed, source]) cluster.kill(node);
  cluster.heal();
  await cluster.scheduler.runFor(30_000);
  const at = from.nodes.find((node) => node !== source)!;
  await endsWell(move, at, [...doomed, source]);
}, 120_000);
