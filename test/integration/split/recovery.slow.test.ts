/** Recovery from a lost majority at each stage of a split. */
import { expect, it } from 'vitest';
import { countSlots, isFormed, SLOT_COUNT } from '../../../src/shardctrl/index.ts';
import { type SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { ownerOf } from '../watch/test-watch.ts';
import { oneShard, stallSplit } from './stalled-split.ts';

const recover = (cluster: SimCluster, input: { lost: string[]; confirm?: string }) =>
  cluster.settle(cluster.node('n1').admin.recover(input, 30_000));

it.each([
  ['planned', 1],
  ['forking', 1],
  ['importing', 1],
  ['serving', 2],
] as const)('gives the slots of a %s split to s%i, with all of their data', async (stage, owner) => {
  const cluster = await oneShard();
  const resume = await stallSplit(cluster, stage);
  await cluster.put('n1', 'a', '1');
  await cluster.scheduler.runFor(300);
  const lost = ['n2', 'n3'];
  for (const id of lost) cluster.kill(id);
  const { confirm } = unwrap(await recover(cluster, { lost }));
  unwrap(await recover(cluster, { lost, confirm: confirm! }));
  resume();
  await cluster.untilHealthy();

  expect([await cluster.value('n1', 'a'), await cluster.value('n1', 'b')]).toEqual(['1', '0']);
  expect(ownerOf(cluster, 'a')).toBe(owner);
  const { shards } = cluster.controller().map()!;
  expect(shards.every(isFormed)).toBe(true);
  expect(countSlots(shards.flatMap(({ id }) => cluster.shard(id).servedSlots()))).toBe(SLOT_COUNT);
  if (stage === 'planned' || stage === 'forking') expect(cluster.controller().retired()).toEqual([2]);
});

it.each(['planned', 'forking'] as const)('is not needed for the blank shard of a %s split', async (stage) => {
  const cluster = await oneShard();
  await stallSplit(cluster, stage);
  cluster.kill('n3');
  expect(unwrap(await recover(cluster, { lost: ['n3'] })).state).toBe('not_needed');
});
