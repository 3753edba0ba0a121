/**
 * A machine that sleeps, or a process that stands still, amid a write for longer than results are kept for repetitions. No deadline has come
 * when the machine wakes, for its monotonic clock stood still, nor for what the process finds in its sockets; to send the write then would undo
 * what others have written since.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import { Method } from '../../../src/kv/rpc/typed-rpc.js';
import { errorOf, put, SimCluster } from '../../support/sim-cluster.js';
import { keyIn } from '../migration/move-beside-controller.js';

const QUARTER_MS = 15 * 60_000;

describe('a node whose machine sleeps for a quarter of an hour amid a write with an idempotency key (F50)', () => {
  let cluster: SimCluster;
  let leader: string;
  let sleeper: string;

  beforeEach(async () => {
    cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    leader = cluster.leaderOf(1)!;
    sleeper = [...cluster.machines.keys()].find((id) => id !== leader)!;
  });

  const sleep = async (meanwhile: () => Promise<unknown>): Promise<void> => {
    cluster.isolate(sleeper);
    cluster.machine(sleeper).clock!.suspend();
    await meanwhile();
    expect(await cluster.value(leader, 'k')).toBe('1');
    expect(await cluster.put(leader, 'k', '2')).toMatchObject({ kind: 'stored', version: 2 });
    await cluster.scheduler.runFor(QUARTER_MS);
    cluster.heal();
    cluster.machine(sleeper).clock!.resume();
  };

  it('does not send it once more on waking, and says that it may have been applied', async () => {
    // No answer arrives: the machine is asleep, and the connection given up.
    cluster.network.delayRpc((frame) => frame[1] === 1 && frame[2] === Method.Write, 2 * QUARTER_MS);
    const answer = cluster.send(sleeper, put('k', '1', { token: 'a' }));
    await cluster.until(() => cluster.shard(1).lookup(Buffer.from('k')).kind === 'found', 'the write to be applied');
    await sleep(async () => undefined);
    expect(errorOf(await cluster.settle(answer))).toMatchObject({ code: 'outcome_unknown' });
    expect(await cluster.value(leader, 'k')).toBe('2');
  });

  it('does not send it for the first time either: the client has asked another node since', async () => {
    cluster.isolate(sleeper);
    await cluster.scheduler.runFor(12_000);
    const answer = cluster.send(sleeper, put('k', '1', { token: 'a' }));
    await cluster.scheduler.runFor(100);
    await sleep(() => cluster.put(leader, 'k', '1', { token: 'a' }));
    expect(errorOf(await cluster.settle(answer))).toMatchObject({ code: 'unavailable' });
    expect(await cluster.value(leader, 'k')).toBe('2');
  });
});

it('a node whose process stood still for a quarter of an hour carries out no write that it finds in a socket (F50)', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const paused = [...cluster.machines.keys()].find((id) => id !== leader)!;
  cluster.machine(paused).clock!.pause();
  const found = [cluster.send(paused, put('k', '1', { token: 'a' })), cluster.send(paused, put('k', '1'))];
  await cluster.scheduler.runFor(3_000);
  // The client has given up there, and asks another node.
  expect(await cluster.put(leader, 'k', '1', { token: 'a' })).toMatchObject({ kind: 'stored', version: 1 });
  expect(await cluster.put(leader, 'k', '2')).toMatchObject({ kind: 'stored', version: 2 });
  await cluster.scheduler.runFor(QUARTER_MS);
  cluster.machine(paused).clock!.resume();
  for (const answer of found) expect(errorOf(await cluster.settle(answer))).toMatchObject({ code: 'unavailable' });
  expect(await cluster.value(leader, 'k')).toBe('2');
  await cluster.scheduler.runFor(200);
  expect(await cluster.put(paused, 'k', '3')).toMatchObject({ kind: 'stored', version: 3 });
});

it('nor one that it was to pass on to a leader behind a broken line (F50)', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const members = cluster.node(leader).maps.membersOf(1);
  const asked = members.find((id) => id !== leader)!;
  const paused = [...cluster.machines.keys()].filter((id) => !members.includes(id));
  const key = keyIn(0);
  cluster.network.partition(asked, leader);
  // So long nobody knows that it is broken.
  await cluster.scheduler.runFor(15_000);
  expect(await cluster.put(asked, key, '0')).toMatchObject({ kind: 'stored' });
  for (const id of paused) cluster.machine(id).clock!.pause();
  // Each goes another way until one comes through.
  const sent = ['a', 'b', 'c'].map((token) => cluster.send(asked, put(key, '1', { token })));
  for (const answer of sent) expect(await cluster.settle(answer)).toMatchObject({ kind: 'stored' });
  expect(await cluster.put(leader, key, '2')).toMatchObject({ kind: 'stored' });
  await cluster.scheduler.runFor(QUARTER_MS);
  for (const id of paused) cluster.machine(id).clock!.resume();
  await cluster.scheduler.runFor(5_000);
  expect(await cluster.value(leader, key)).toBe('2');
}, 60_000);

it.each(['pause', 'suspend'] as const)(
  'a leader whose process, as all others, stood still for a quarter of an hour (%s) carries out no write that others passed on before (F50)',
  async (still) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const leader = cluster.leaderOf(1)!;
    const [asked, third] = [...cluster.machines.keys()].filter((id) => id !== leader);
    expect(await cluster.put(leader, 'k', '1', { token: 'a' })).toMatchObject({ kind: 'stored', version: 1 });
    expect(await cluster.put(leader, 'k', '2')).toMatchObject({ kind: 'stored', version: 2 });
    cluster.machine(leader).clock![still]();
    // The client has missed the answer, and repeats it.
    const again = cluster.send(asked!, put('k', '1', { token: 'a' }));
    await cluster.scheduler.runFor(100);
    for (const id of [asked!, third!]) cluster.machine(id).clock![still]();
    await cluster.scheduler.runFor(QUARTER_MS);
    for (const { clock } of cluster.machines.values()) clock!.resume();
    await cluster.settle(again);
    await cluster.scheduler.runFor(5_000);
    expect(await cluster.value(leader, 'k')).toBe('2');
  },
);
