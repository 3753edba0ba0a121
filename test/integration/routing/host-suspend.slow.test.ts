/**
 * A host suspend or process pause outlasts the idempotency records without triggering any deadline. A write sent
 * afterwards could overwrite newer data, so it must be dropped.
 */

import { beforeEach, describe, expect, it } from 'vitest';
import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { IDEMPOTENCY_TTL_MS } from '../../../src/kv/storage/store/index.ts';
import { errorOf, put, SimCluster } from '../../support/sim-cluster.ts';
import { keyIn } from '../migration/isolated-move.ts';

const PAUSE_MS = IDEMPOTENCY_TTL_MS + 60_000;

describe('an idempotent write that spans a long host suspend', () => {
  let cluster: SimCluster;
  let leader: string;
  let suspended: string;

  beforeEach(async () => {
    cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    leader = cluster.leaderOf(1)!;
    suspended = [...cluster.machines.keys()].find((id) => id !== leader)!;
  });

  const suspend = async (meanwhile: () => Promise<unknown>): Promise<void> => {
    cluster.isolate(suspended);
    cluster.machine(suspended).clock!.suspend();
    await meanwhile();
    expect(await cluster.value(leader, 'k')).toBe('1');
    expect(await cluster.put(leader, 'k', '2')).toMatchObject({ kind: 'stored', version: 2 });
    await cluster.scheduler.runFor(PAUSE_MS);
    cluster.heal();
    cluster.machine(suspended).clock!.resume();
  };

  it('is not resent, and has an unknown outcome', async () => {
    // Withhold the reply.
    cluster.network.delayRpc((frame) => frame[1] === 1 && frame[2] === Method.Write, 2 * PAUSE_MS);
    const response = cluster.send(suspended, put('k', '1', { idempotencyKey: 'a' }));
    await cluster.until(() => cluster.shard(1).lookup(Buffer.from('k')).kind === 'found', 'the write to be applied');
    await suspend(async () => undefined);
    expect(errorOf(await cluster.settle(response))).toMatchObject({ code: 'outcome_unknown' });
    expect(await cluster.value(leader, 'k')).toBe('2');
  });

  it('is not sent for the first time either', async () => {
    cluster.isolate(suspended);
    await cluster.scheduler.runFor(12_000);
    const response = cluster.send(suspended, put('k', '1', { idempotencyKey: 'a' }));
    await cluster.scheduler.runFor(100);
    await suspend(() => cluster.put(leader, 'k', '1', { idempotencyKey: 'a' }));
    expect(errorOf(await cluster.settle(response))).toMatchObject({ code: 'unavailable' });
    expect(await cluster.value(leader, 'k')).toBe('2');
  });
});

it('drops client writes received during a long process pause', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const paused = [...cluster.machines.keys()].find((id) => id !== leader)!;
  cluster.machine(paused).clock!.pause();
  const found = [cluster.send(paused, put('k', '1', { idempotencyKey: 'a' })), cluster.send(paused, put('k', '1'))];
  await cluster.scheduler.runFor(3_000);
  // The client times out and retries on another node.
  expect(await cluster.put(leader, 'k', '1', { idempotencyKey: 'a' })).toMatchObject({ kind: 'stored', version: 1 });
  expect(await cluster.put(leader, 'k', '2')).toMatchObject({ kind: 'stored', version: 2 });
  await cluster.scheduler.runFor(PAUSE_MS);
  cluster.machine(paused).clock!.resume();
  for (const response of found) expect(errorOf(await cluster.settle(response))).toMatchObject({ code: 'unavailable' });
  expect(await cluster.value(leader, 'k')).toBe('2');
  await cluster.scheduler.runFor(200);
  expect(await cluster.put(paused, 'k', '3')).toMatchObject({ kind: 'stored', version: 3 });
});

it('does not relay writes received during a long process pause', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const members = cluster.node(leader).maps.membersOf(1);
  const entryNode = members.find((id) => id !== leader)!;
  const paused = [...cluster.machines.keys()].filter((id) => !members.includes(id));
  const key = keyIn(0);
  cluster.network.partition(entryNode, leader);
  // Wait for heartbeats to detect the broken link.
  await cluster.scheduler.runFor(15_000);
  expect(await cluster.put(entryNode, key, '0')).toMatchObject({ kind: 'stored' });
  for (const id of paused) cluster.machine(id).clock!.pause();
  // Each retry uses the next relay.
  const sent = ['a', 'b', 'c'].map((idempotencyKey) => cluster.send(entryNode, put(key, '1', { idempotencyKey })));
  for (const response of sent) expect(await cluster.settle(response)).toMatchObject({ kind: 'stored' });
  expect(await cluster.put(leader, key, '2')).toMatchObject({ kind: 'stored' });
  await cluster.scheduler.runFor(PAUSE_MS);
  for (const id of paused) cluster.machine(id).clock!.resume();
  await cluster.scheduler.runFor(5_000);
  expect(await cluster.value(leader, key)).toBe('2');
});

it.each(['pause', 'suspend'] as const)('drops forwarded writes after a long %s of all nodes', async (stop) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const [entryNode, third] = [...cluster.machines.keys()].filter((id) => id !== leader);
  expect(await cluster.put(leader, 'k', '1', { idempotencyKey: 'a' })).toMatchObject({ kind: 'stored', version: 1 });
  expect(await cluster.put(leader, 'k', '2')).toMatchObject({ kind: 'stored', version: 2 });
  cluster.machine(leader).clock![stop]();
  // The client missed the response and retries.
  const retry = cluster.send(entryNode!, put('k', '1', { idempotencyKey: 'a' }));
  await cluster.scheduler.runFor(100);
  for (const id of [entryNode!, third!]) cluster.machine(id).clock![stop]();
  await cluster.scheduler.runFor(PAUSE_MS);
  for (const { clock } of cluster.machines.values()) clock!.resume();
  await cluster.settle(retry);
  await cluster.scheduler.runFor(5_000);
  expect(await cluster.value(leader, 'k')).toBe('2');
});
