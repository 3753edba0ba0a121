/** The source leader recovers moves while the controller has no quorum. */
import { expect, it } from 'vitest';
import { SlotState } from '../../../src/shardctrl/index.ts';
import { expectMoveCompletes, startIsolatedMove } from './isolated-move.ts';

it.each([
  ['', false],
  [', after a source leader change', true],
])('aborts an abandoned export%s', async (_, isDeposed) => {
  const move = await startIsolatedMove(1);
  const { cluster, from, to, controllerMajority: controllers, slot } = move;
  const source = cluster.leaderOf(from.id)!;
  const controllerMajority = isDeposed ? [...controllers, source] : controllers;
  const at = from.nodes.find((node) => node !== source)!;
  const state = (shard: number): number => cluster.shard(shard).stateOf(slot);
  await cluster.until(() => state(to.id) === SlotState.Importing, 'the first page');
  for (const node of controllerMajority) cluster.kill(node);
  await cluster.scheduler.runFor(30_000);
  expect(state(from.id)).toBe(SlotState.Exporting);
  await cluster.scheduler.runFor(120_000);
  expect([state(from.id), state(to.id)]).toEqual([SlotState.Own, SlotState.None]);
  await expectMoveCompletes(move, at, controllerMajority);
});

it.each([
  ['', false],
  [', after a source leader change', true],
])('aborts an export when the destination and the controller leader fail%s', async (_, isDeposed) => {
  const move = await startIsolatedMove(1);
  const { cluster, from, to, slot } = move;
  const state = (shard: number): number => cluster.shard(shard).stateOf(slot);
  await cluster.until(() => state(to.id) === SlotState.Importing, 'the first page');
  const source = cluster.leaderOf(from.id)!;
  const at = from.nodes.find((node) => node !== source)!;
  const stopped = [cluster.leaderOf(0)!, ...to.nodes.slice(0, 2), ...(isDeposed ? [source] : [])];
  for (const node of new Set(stopped)) cluster.kill(node);
  await cluster.scheduler.runFor(240_000);
  expect(cluster.leaderOf(0)).not.toBe(null);
  expect(state(from.id)).toBe(SlotState.Own);
  await expectMoveCompletes(move, at, new Set(stopped));
});

/** Freezes the slot with the source leader cut off from the destination, then takes the controller's quorum away. */
async function orphanedFreeze(seed: number) {
  const move = await startIsolatedMove(seed);
  const { cluster, from, to, controllerMajority, slot } = move;
  const state = (shard: number): SlotState => cluster.shard(shard).stateOf(slot);
  await cluster.until(() => state(from.id) === SlotState.Exporting, 'the copy');
  await cluster.until(() => state(to.id) === SlotState.Importing, 'the first page');
  await cluster.scheduler.runFor(6);
  cluster.isolate(cluster.leaderOf(from.id)!, to.nodes);
  await cluster.until(() => state(from.id) === SlotState.Frozen, 'the freeze', 1000);
  for (const node of controllerMajority) cluster.kill(node);
  await cluster.scheduler.runFor(500);
  return { ...move, state };
}

it.each([
  ['the install is late', 1, false],
  ['the install is lost', 1, true],
  ['the install is lost', 2, true],
])('serves frozen slots again within seconds if %s (seed %i)', async (_, seed, isLost) => {
  const move = await orphanedFreeze(seed);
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
  await expectMoveCompletes(move, move.at, move.controllerMajority);
});

it('thaws slots if the destination commits slowly', async () => {
  const { cluster, from, to, state } = await orphanedFreeze(1);
  for (const node of from.nodes) cluster.isolate(node, to.nodes);
  for (const node of to.nodes) cluster.kill(node);
  for (const node of to.nodes) await cluster.start(node);
  // The destination must be idle. A fence that queues behind an election is still pending when the source asks again,
  // and the second request then gets its result, however short the timeout is.
  await cluster.until(() => cluster.leaderOf(to.id) !== null, 'a leader of the destination');
  await cluster.scheduler.runFor(1_000);
  for (const node of to.nodes) cluster.machine(node).log!.setSyncLatency(2_200, 2_200);
  cluster.heal();
  await cluster.until(() => state(from.id) === SlotState.Exporting, 'the thaw');
});

it('keeps slots frozen while the destination, which may install them, is unreachable', async () => {
  const move = await orphanedFreeze(1);
  const { cluster, from, to, state } = move;
  // Prevent relaying.
  for (const node of from.nodes) cluster.isolate(node, to.nodes);
  await cluster.scheduler.runFor(20_000);
  expect(state(from.id)).toBe(SlotState.Frozen);
  cluster.heal();
  await cluster.scheduler.runFor(10_000);
  await expectMoveCompletes(move, move.at, move.controllerMajority);
});

it('thaws slots frozen by a previous source leader', async () => {
  const move = await startIsolatedMove(1);
  const { cluster, from, to, controllerMajority, slot } = move;
  const source = cluster.leaderOf(from.id)!;
  const state = (): number => cluster.shard(from.id).stateOf(slot);
  await cluster.until(() => cluster.shard(to.id).stateOf(slot) === SlotState.Importing, 'the first page');
  await cluster.scheduler.runFor(6);
  cluster.isolate(source, to.nodes);
  await cluster.until(() => state() === SlotState.Frozen, 'the freeze', 1000);
  for (const node of [...controllerMajority, source]) cluster.kill(node);
  cluster.heal();
  await cluster.scheduler.runFor(30_000);
  const at = from.nodes.find((node) => node !== source)!;
  await expectMoveCompletes(move, at, [...controllerMajority, source]);
});

it('serves installed but unpublished slots, even through a restarted node', async () => {
  const { cluster, from, to, controllerMajority, slot, key, at } = await startIsolatedMove(1);
  await cluster.until(() => cluster.shard(to.id).stateOf(slot) === SlotState.Own, 'the slot to arrive');
  for (const node of controllerMajority) cluster.kill(node);
  await cluster.scheduler.runFor(1_000);
  expect(cluster.shard(from.id).stateOf(slot)).toBe(SlotState.Frozen);
  expect(await cluster.value(at, key)).toBe('v');
  const follower = from.nodes.find((node) => node !== cluster.leaderOf(from.id))!;
  cluster.kill(follower);
  await cluster.start(follower);
  await cluster.scheduler.runFor(5_000);
  expect(await cluster.value(follower, key)).toBe('v');
  for (const node of controllerMajority) await cluster.start(node);
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  expect(await cluster.value(follower, key)).toBe('v');
});
