/** Recovery from a lost majority at each stage of a split. */
import { expect, it } from 'vitest';
import { countSlots, isFormed, SLOT_COUNT } from '../../../src/shardctrl/index.js';
import { errorOf, type SimCluster, unwrap } from '../../support/sim-cluster.js';
import { ownerOf } from '../watch/test-watch.js';
import { oneShard, stallSplit } from './stalled-split.js';

const recover = (cluster: SimCluster, input: { lost: string[]; confirm?: string }) =>
  cluster.settle(cluster.node('n1').admin.recover(input, 30_000));

it.each([
  ['planned', 1],
  ['committed', 1],
  ['serving', 2],
] as const)('gives the slots of a %s split to s%i, with all of their data', async (stage, owner) => {
  const cluster = await oneShard();
  const resume = await stallSplit(cluster, stage);
  const value = stage === 'committed' ? '0' : '1';
  if (value === '1') await cluster.put('n1', 'a', value);
  await cluster.scheduler.runFor(300);
  const lost = ['n2', 'n3'];
  for (const id of lost) cluster.kill(id);
  const { confirm } = unwrap(await recover(cluster, { lost }));
  unwrap(await recover(cluster, { lost, confirm: confirm! }));
  resume();
  await cluster.untilHealthy();

  expect([await cluster.value('n1', 'a'), await cluster.value('n1', 'b')]).toEqual([value, '0']);
  expect(ownerOf(cluster, 'a')).toBe(owner);
  const { shards } = cluster.controller().map()!;
  expect(shards.every(isFormed)).toBe(true);
  expect(countSlots(shards.flatMap(({ id }) => cluster.shard(id).servedSlots()))).toBe(SLOT_COUNT);
  expect(cluster.shard(1).pendingSplits()).toEqual([]);
});

it('is not needed for a shard that only awaits its split', async () => {
  const cluster = await oneShard();
  await stallSplit(cluster, 'planned');
  cluster.kill('n3');
  expect(unwrap(await recover(cluster, { lost: ['n3'] })).state).toBe('not_needed');
});

it('waits for a shard that an intact source is about to start', async () => {
  const cluster = await oneShard();
  await stallSplit(cluster, 'committed');
  cluster.kill('n3');
  expect(errorOf(await recover(cluster, { lost: ['n3'] })).detail).toBe('s2 is still being split off s1');
});
