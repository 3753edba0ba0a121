/** Verification under load, failures and resource limits. */
import { describe, expect, it } from 'vitest';
import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.ts';
import { errorOf, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import {
  awaitRun,
  BIG,
  fetchRun,
  followerOf,
  openSnapshots,
  populatedCluster,
  REQUEST,
  startRun,
  stateOf,
  verify,
} from './verify-helpers.ts';

describe('verifying healthy replicas', () => {
  it('is clean under writes, at one index, and visible from any node', async () => {
    const cluster = await populatedCluster();
    const started = await startRun(cluster, 'n2');
    expect(started).toMatchObject({ state: 'running', result: null, id: expect.stringMatching(/^n2-[0-9a-z]{8}$/) });
    const outcomes: string[] = [];
    let sent = 0;
    while ((await fetchRun(cluster, started.id, 'n2')).state === 'running') {
      for (let i = 0; i < 5; i++) {
        const write = put(`while-${sent % 20}`, `${sent++}`);
        void cluster.send('n3', write).then(({ kind }) => outcomes.push(kind));
      }
      await cluster.scheduler.runFor(2);
    }
    await cluster.until(() => outcomes.length === sent, 'all answers');
    const view = await fetchRun(cluster, started.id, 'n3');
    expect([view.state, view.result]).toEqual(['done', 'clean']);
    expect([...new Set(outcomes)]).toEqual(['stored']);
    for (const { replicas, differences: found, index } of view.shards) {
      expect(found).toEqual([]);
      expect(replicas.map(({ state }) => state)).toEqual(['read', 'read', 'read']);
      expect(new Set(replicas.map((replica) => replica.index))).toEqual(new Set([index]));
      expect(new Set(replicas.map(({ state_hash }) => state_hash)).size).toBe(1);
      expect(replicas[0]!.keys).toBeGreaterThan(0);
    }
    expect(openSnapshots(cluster)).toBe(0);
    expect(cluster.errors).toEqual([]);
  });

  it('scans only the requested shards', async () => {
    const cluster = await populatedCluster({ shards: 3 });
    const view = await verify(cluster, 'n1', { shards: ['s2'] });
    expect(view.shards.map(({ id, scope }) => [id, scope])).toEqual([['s2', 'records']]);
    const unknown = await cluster.settle(cluster.node('n1').admin.verify({ ...REQUEST, shards: ['s9'] }, 5_000));
    expect(errorOf(unknown)).toEqual({ code: 'not_found', detail: 'there is no shard s9; there are s1, s2, s3' });
  });

  it('survives a leader change', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const started = await startRun(cluster, 'n1', { mib_per_s: 1 });
    await cluster.scheduler.runFor(1_000);
    expect((await fetchRun(cluster, started.id)).shards[0]!.state).toBe('reading');
    const before = cluster.leaderOf(1)!;
    const to = followerOf(cluster, 1);
    unwrap(await cluster.settle(cluster.node('n1').admin.transferLeader({ id: 's1', to }, 5_000)));
    expect(cluster.leaderOf(1)).not.toBe(before);
    expect(await awaitRun(cluster, started.id)).toMatchObject({ result: 'clean' });
  });

  it('respects the rate limit and reports progress', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const fromMs = cluster.scheduler.nowMs;
    const started = await startRun(cluster, 'n1', { mib_per_s: 1 });
    await cluster.scheduler.runFor(2_000);
    const { state, bytes, read_bytes: readBytes } = stateOf(await fetchRun(cluster, started.id), 's1', 'n2')!;
    expect([state, bytes! > 4_000_000]).toEqual(['reading', true]);
    expect(readBytes).toBeGreaterThan(500_000);
    expect(readBytes).toBeLessThan(3_000_000);
    expect(await awaitRun(cluster, started.id)).toMatchObject({ result: 'clean' });
    expect(cluster.scheduler.nowMs - fromMs).toBeGreaterThan(3_500);
  });

  it('is clean after log replay', async () => {
    const cluster = await populatedCluster();
    const first = await verify(cluster);
    for (const id of ['n1', 'n2', 'n3']) {
      cluster.kill(id);
      await cluster.start(id);
    }
    await cluster.untilHealthy();
    expect(openSnapshots(cluster)).toBe(0);
    expect(await verify(cluster, 'n2')).toMatchObject({ result: 'clean' });
    // Runs are kept only in memory.
    const lost = await cluster.settle(cluster.node('n3').admin.verification({ id: first.id }, 5_000));
    expect(errorOf(lost)).toMatchObject({ code: 'not_found', detail: expect.stringContaining('has restarted') });
  });
});

describe('verifying with an unavailable replica', () => {
  it('names it and compares the others', async () => {
    const cluster = await populatedCluster();
    cluster.kill('n3');
    await cluster.scheduler.runFor(15_000);
    const view = await verify(cluster);
    expect([view.state, view.result]).toEqual(['done', 'incomplete']);
    for (const { id, differences: found } of view.shards) {
      expect(found).toEqual([]);
      expect(stateOf(view, id, 'n3')).toMatchObject({ state: 'unanswered', detail: 'n3 is down' });
      expect(stateOf(view, id, 'n1')).toMatchObject({ state: 'read' });
    }
  });

  it('reports a crash during the scan', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const started = await startRun(cluster, 'n1', { mib_per_s: 1 });
    await cluster.scheduler.runFor(1_500);
    const gone = ['n2', 'n3'].find((id) => id !== cluster.leaderOf(1))!;
    cluster.kill(gone);
    const view = await awaitRun(cluster, started.id);
    expect(view.result).toBe('incomplete');
    expect(stateOf(view, 's1', gone)).toMatchObject({ state: 'unanswered', detail: `${gone} is down` });
    expect(openSnapshots(cluster)).toBe(0);
  });

  it('reports a restart after the checkpoint', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const started = await startRun(cluster, 'n1', { mib_per_s: 1 });
    await cluster.scheduler.runFor(1_500);
    const victim = ['n2', 'n3'].find((id) => id !== cluster.leaderOf(1))!;
    cluster.kill(victim);
    await cluster.start(victim);
    const view = await awaitRun(cluster, started.id);
    expect(view.result).toBe('incomplete');
    expect(stateOf(view, 's1', victim)).toMatchObject({
      state: 'failed',
      detail: expect.stringContaining('missed the checkpoint'),
    });
  });

  it('waits for one that reaches the checkpoint late', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    const late = followerOf(cluster, 1);
    const { engines } = cluster.machine(late);
    const name = engines.names().find((each) => each.startsWith('g1-'))!;
    // The checkpoint is applied, but its snapshot waits for the stalled engine.
    engines.stall(name);
    const started = await startRun(cluster);
    await cluster.scheduler.runFor(6_000);
    expect(stateOf(await fetchRun(cluster, started.id), 's1', late)).toMatchObject({ state: 'waiting' });
    engines.resume(name);
    expect(await awaitRun(cluster, started.id)).toMatchObject({ result: 'clean' });
  });

  it('reports why it was stopped', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    const victim = followerOf(cluster, 1);
    cluster.replica(victim, 1).reportReadError(new Error('checksum mismatch'));
    const view = await verify(cluster);
    expect(view.result).toBe('incomplete');
    expect(stateOf(view, 's1', victim)).toMatchObject({
      state: 'failed',
      detail: 'replica is corrupt: checksum mismatch',
    });
  });

  it('fails without a quorum', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    cluster.kill('n2');
    cluster.kill('n3');
    await cluster.scheduler.runFor(15_000);
    const refused = await cluster.settle(cluster.node('n1').admin.verify(REQUEST, 5_000));
    expect(errorOf(refused).code).toBe('unavailable');
  });
});

describe('a verification run', () => {
  it('closes its snapshots when cancelled', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const started = await startRun(cluster, 'n1', { mib_per_s: 1 });
    await cluster.scheduler.runFor(1_500);
    expect(openSnapshots(cluster)).toBe(3);
    const answer = await cluster.settle(cluster.node('n3').admin.cancelVerification({ id: started.id }, 5_000));
    expect(unwrap(answer)).toMatchObject({ state: 'cancelled', result: 'incomplete' });
    await cluster.until(() => openSnapshots(cluster) === 0, 'all snapshots to close', 10_000);
    expect(await verify(cluster)).toMatchObject({ result: 'clean' });
  });

  it('closes its snapshots when the coordinator crashes', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const coordinator = followerOf(cluster, 1);
    const started = await startRun(cluster, coordinator, { mib_per_s: 1, give_up_ms: 3_600_000 });
    await cluster.scheduler.runFor(1_500);
    cluster.kill(coordinator);
    expect(openSnapshots(cluster)).toBe(2);
    await cluster.until(() => openSnapshots(cluster) === 0, 'all snapshots to close', 40_000);
    const other = [...cluster.machines.keys()].find((id) => id !== coordinator)!;
    const lost = await cluster.settle(cluster.node(other).admin.verification({ id: started.id }, 3_000));
    expect(errorOf(lost)).toMatchObject({
      code: 'unavailable',
      detail: expect.stringContaining(`${coordinator}, which runs`),
    });
  });

  it('is aborted at its time limit', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const view = await verify(cluster, 'n1', { mib_per_s: 1, give_up_ms: 2_000 });
    expect(view.result).toBe('incomplete');
    for (const { state, detail } of view.shards[0]!.replicas) {
      expect(state).toBe('failed');
      expect(detail).toMatch(/^aborted after 2 s with \d+ of \d+ bytes read: .* LevelDB from reclaiming space$/);
    }
    expect(openSnapshots(cluster)).toBe(0);
  });

  it('is not aborted by the cleanup after a move', async () => {
    const cluster = await populatedCluster({ value: BIG });
    const started = await startRun(cluster, 'n1', { shards: ['s1'], mib_per_s: 1 });
    await cluster.scheduler.runFor(500);
    const slots = cluster
      .node('n1')
      .maps.shard(1)!
      .slots.map(([a, b]) => `${a}-${b}`)
      .join();
    unwrap(await cluster.settle(cluster.node('n1').admin.move({ slots, to: 's2', dry_run: false }, 5_000)));
    await cluster.untilPlanEnds();
    const view = await awaitRun(cluster, started.id);
    const states = view.shards[0]!.replicas.map(({ state, detail }) => `${state}: ${detail}`);
    for (const state of states) expect(state).toBe('read: null');
    expect(openSnapshots(cluster)).toBe(0);
  });

  it('conflicts with another on the same node, and queues behind one on another', async () => {
    const cluster = await populatedCluster({ shards: 1, value: BIG });
    const started = await startRun(cluster, 'n1', { mib_per_s: 2 });
    const second = await cluster.settle(cluster.node('n1').admin.verify(REQUEST, 5_000));
    expect(errorOf(second)).toMatchObject({ code: 'conflict', detail: expect.stringContaining(started.id) });
    const other = await startRun(cluster, 'n2');
    expect(await awaitRun(cluster, started.id)).toMatchObject({ result: 'clean' });
    expect(await awaitRun(cluster, other.id, 'n2')).toMatchObject({ result: 'clean' });
    const all = unwrap(await cluster.settle(cluster.node('n3').admin.verifications({}, 5_000)));
    expect([all.runs.map(({ id, result }) => [id, result]), all.silent]).toEqual([
      [
        [other.id, 'clean'],
        [started.id, 'clean'],
      ],
      [],
    ]);
  });

  it('with an unknown id is not found', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    for (const id of ['x', 'n1-00000000', 'n9-00000000', '']) {
      const answer = await cluster.settle(cluster.node('n2').admin.verification({ id }, 3_000));
      expect(errorOf(answer).code).toBe('not_found');
    }
  });
});

it('keeps prepared replicas alive while waiting for another verification', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 2 });
  const [s1, s2] = cluster.node('n1').maps.map!.shards;
  const on = (shard: typeof s1): string[] => shard!.members.map(({ node }) => node);
  const common = on(s1).filter((node) => on(s2).includes(node));
  expect([common.length > 0, common.length < 3]).toEqual([true, true]);
  let stored = 0;
  for (let i = 0; stored < 90; i++) {
    if (!containsSlot(s1!.slots, slotOfKey(Buffer.from(`key-${i}`)))) continue;
    expect(await cluster.put('n1', `key-${i}`, 'v'.repeat(500_000))).toMatchObject({ kind: 'stored' });
    stored++;
  }
  const first = (await startRun(cluster, 'n1', { shards: ['s1'], mib_per_s: 1 })).id;
  await cluster.scheduler.runFor(1_000);
  const second = (await startRun(cluster, 'n2', { shards: ['s2'], mib_per_s: 1 })).id;
  const startedMs = cluster.scheduler.nowMs;
  while ((await fetchRun(cluster, first)).state === 'running') await cluster.scheduler.runFor(500);
  const waitedMs = cluster.scheduler.nowMs - startedMs;
  expect([waitedMs > 30_000, waitedMs < 60_000]).toEqual([true, true]);
  while ((await fetchRun(cluster, second)).state === 'running') await cluster.scheduler.runFor(500);
  expect((await fetchRun(cluster, first)).result).toBe('clean');
  const view = await fetchRun(cluster, second);
  expect(view.shards[0]!.replicas.map(({ node, state, detail }) => `${node} ${state} ${detail}`)).toEqual(
    on(s2).map((node) => `${node} read null`),
  );
});
