/** Slots are installed, and the controller loses its majority before it can publish that. */
import { expect, it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.js';
import { moveBesideController } from './move-beside-controller.js';

it('serves installed but unpublished slots, even through a restarted node', async () => {
  const { cluster, from, to, doomed, slot, key, at } = await moveBesideController(1);
  await cluster.until(() => cluster.shard(to.id).stateOf(slot) === SlotState.Own, 'the slot to arrive');
  for (const node of doomed) cluster.kill(node);
  await cluster.scheduler.runFor(1_000);
  expect(cluster.shard(from.id).stateOf(slot)).toBe(SlotState.Frozen);
  expect(await cluster.value(at, key)).toBe('v');
  const follower = from.nodes.find((node) => node !== cluster.leaderOf(from.id))!;
  cluster.kill(follower);
  await cluster.start(follower);
  await cluster.scheduler.runFor(5_000);
  expect(await cluster.value(follower, key)).toBe('v');
  for (const node of doomed) await cluster.start(node);
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  expect(await cluster.value(follower, key)).toBe('v');
});
