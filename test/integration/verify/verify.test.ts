/** Replica and plan verification on a simulated cluster. */
import { describe, expect, it } from 'vitest';
import type { VerifyDifference, VerifyRequest, VerifyView } from '../../../src/kv/node/index.js';
import { recordKey, slotIndexKey } from '../../../src/kv/store/format/key-layout.js';
import { encodeRecord } from '../../../src/kv/store/format/record-codec.js';
import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.js';
import { errorOf, put, SimCluster, unwrap } from '../../support/sim-cluster.js';

const KEYS = Array.from({ length: 40 }, (_, i) => `key-${i}`);
const RECORD_TABLE = 0x10;
const REQUEST: VerifyRequest = { shards: [], plan: null, mib_per_s: 8, give_up_ms: 3_600_000 };
const BIG = 'v'.repeat(100_000);

const slotOf = (key: string): number => slotOfKey(Buffer.from(key));

async function populatedCluster(options: { seed?: number; value?: string; shards?: number; nodes?: number } = {}) {
  const { seed = 1, value = 'v', shards = 2, nodes = 3 } = options;
  const cluster = await SimCluster.healthy({ nodes, shards, seed });
  for (const key of KEYS) await cluster.put('n1', key, value, { token: 't' });
  return cluster;
}

async function startRun(cluster: SimCluster, at = 'n1', request: Partial<VerifyRequest> = {}): Promise<VerifyView> {
  return unwrap(await cluster.settle(cluster.node(at).admin.verify({ ...REQUEST, ...request }, 5_000)));
}

const fetchRun = async (cluster: SimCluster, id: string, at = 'n1'): Promise<VerifyView> =>
  unwrap(await cluster.settle(cluster.node(at).admin.verification({ id }, 5_000)));

async function awaitRun(cluster: SimCluster, id: string, at = 'n1', limitMs = 300_000): Promise<VerifyView> {
  const untilMs = cluster.scheduler.nowMs + limitMs;
  for (;;) {
    const view = await fetchRun(cluster, id, at);
    if (view.state !== 'running') return view;
    if (cluster.scheduler.nowMs > untilMs) throw new Error(`still running: ${JSON.stringify(view)}`);
    await cluster.scheduler.runFor(100);
  }
}

const verify = async (cluster: SimCluster, at = 'n1', request: Partial<VerifyRequest> = {}): Promise<VerifyView> =>
  awaitRun(cluster, (await startRun(cluster, at, request)).id, at);

const differences = ({ shards }: VerifyView): readonly VerifyDifference[] =>
  shards.flatMap((shard) => shard.differences);

const stateOf = (view: VerifyView, shard: string, node: string) =>
  view.shards.find(({ id }) => id === shard)?.replicas.find((replica) => replica.node === node);

function openSnapshots(cluster: SimCluster): number {
  let open = 0;
  for (const { engines, node } of cluster.machines.values()) {
    if (node === null) continue;
    for (const name of engines.names()) open += engines.openSnapshots(name);
  }
  return open;
}

const followerOf = (cluster: SimCluster, group: number, besides: readonly string[] = []): string =>
  [...cluster.machines.keys()].find((id) => id !== cluster.leaderOf(group) && !besides.includes(id))!;

const keyOf = (cluster: SimCluster, group: number): string =>
  KEYS.find((key) => containsSlot(cluster.node('n1').maps.shard(group)!.slots, slotOf(key)))!;

async function tamper(cluster: SimCluster, node: string, group: number, ...ops: [Buffer, Buffer | null][]) {
  const replica = cluster.replica(node, group);
  await cluster.settle(replica.settled());
  await cluster.settle(replica.engine.write(ops.map(([key, value]) => ({ key, value }))));
}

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

describe('verifying a corrupt replica', () => {
  it('names the corrupt key without stopping the replica', async () => {
    const cluster = await populatedCluster({ seed: 38 });
    const victim = followerOf(cluster, 1);
    await cluster.settle(cluster.replica(victim, 1).settled());
    const { engines } = cluster.machine(victim);
    const name = engines.names().find((each) => each.startsWith('g1-'))!;
    const row = engines.flipBit(name, cluster.random, (key) => key[0] === RECORD_TABLE)!;
    const view = await verify(cluster);
    expect(view.result).toBe('differences');
    expect(differences(view)[0]).toMatchObject({
      kind: 'rotten',
      nodes: [victim],
      key: row.toString('utf8', 1),
      detail: expect.stringMatching(/checksum|lengths|format/),
    });
    expect(differences(view).every(({ nodes }) => nodes.join() === victim)).toBe(true);
    expect(cluster.node(victim).host.damaged(1)).toBeUndefined();
    expect(view.shards.find(({ id }) => id === 's2')!.differences).toEqual([]);
    expect(cluster.errors).toEqual([expect.stringContaining('verification finished')]);
  });

  it('reports a missing record', async () => {
    const cluster = await populatedCluster();
    const victim = followerOf(cluster, 1);
    const key = keyOf(cluster, 1);
    await tamper(cluster, victim, 1, [recordKey(Buffer.from(key)), null]);
    const view = await verify(cluster);
    const found = differences(view);
    expect(found.map(({ kind }) => kind)).toEqual(['records', 'index', 'replicas', 'record']);
    for (const { nodes, slots } of found) expect([nodes, slots]).toEqual([[victim], String(slotOf(key))]);
    const others = [...cluster.machines.keys()].filter((id) => id !== victim);
    const { revision } = (await cluster.put('n1', key, 'v', { token: 't' })) as { revision: number };
    const has = [
      ...others.map((id) => `${id} has revision ${revision}`),
      `${victim} has an index entry, but no record`,
    ];
    expect(found[3]).toMatchObject({ key });
    expect(found[3]!.detail.split('; ').sort()).toEqual(has.sort());
  });

  it('reports an extra record', async () => {
    const cluster = await populatedCluster();
    const victim = cluster.leaderOf(1)!;
    const key = Buffer.from(`{${keyOf(cluster, 1)}}ghost`);
    const fields = { slot: slotOfKey(key), contentType: 'text/plain', revision: 3, version: 1, expiresMs: 0 };
    await tamper(cluster, victim, 1, [recordKey(key), encodeRecord(key, fields, Buffer.from('boo'))]);
    const found = differences(await verify(cluster));
    expect(found.map(({ kind }) => kind)).toEqual(['records', 'index', 'replicas', 'record']);
    expect(found[3]).toMatchObject({
      nodes: [victim],
      key: String(key),
      detail: expect.stringContaining('3, but no index entry'),
    });
  });

  it('names both replicas of a two-replica shard', async () => {
    const cluster = await SimCluster.healthy({ nodes: 2, shards: 1, replicas: 2 });
    for (const key of KEYS) await cluster.put('n1', key, 'v');
    await tamper(cluster, 'n2', 1, [recordKey(Buffer.from(KEYS[0]!)), null]);
    const found = differences(await verify(cluster));
    expect(found.find(({ kind }) => kind === 'replicas')).toMatchObject({
      nodes: ['n1', 'n2'],
      detail: expect.stringContaining('no majority agrees'),
    });
    expect(found.find(({ kind }) => kind === 'records')).toMatchObject({ nodes: ['n2'] });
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

  it('yields to space reclamation', async () => {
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
    // A scan may finish before the move does.
    for (const state of states) expect(state).toMatch(/^(read: null|failed: aborted to reclaim the space)/);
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

describe('plan receipts', () => {
  async function moved(
    seed = 1,
  ): Promise<{ readonly cluster: SimCluster; readonly plan: string; readonly keys: string[] }> {
    const cluster = await populatedCluster({ seed });
    const keys = KEYS.filter((key) => containsSlot(cluster.node('n1').maps.shard(1)!.slots, slotOf(key)));
    const slots = cluster
      .node('n1')
      .maps.shard(1)!
      .slots.map(([a, b]) => `${a}-${b}`)
      .join();
    const { id } = unwrap(
      await cluster.settle(cluster.node('n1').admin.move({ slots, to: 's2', dry_run: false }, 5_000)),
    );
    await cluster.untilPlanEnds();
    return { cluster, plan: id, keys };
  }

  it('match the slot owners', async () => {
    const { cluster, plan, keys } = await moved();
    const view = await verify(cluster, 'n2', { plan });
    expect([view.result, view.plan?.differences, view.plan?.unchecked]).toEqual(['clean', [], []]);
    expect(view.plan).toMatchObject({ id: plan, state: 'done', keys: keys.length });
    expect(view.plan!.receipts).toBeGreaterThan(1);
    expect(view.plan!.checked).toBe(view.plan!.receipts);
    expect(view.shards.map(({ id, scope }) => [id, scope])).toEqual([
      ['s1', 'slots'],
      ['s2', 'slots'],
    ]);
    // Naming a shard also scans its records.
    const both = await verify(cluster, 'n2', { plan, shards: ['s2'] });
    expect([both.result, both.shards.map(({ scope }) => scope)]).toEqual(['clean', ['slots', 'records']]);
  });

  it('verify after later plans and shard retirement', async () => {
    const { cluster, plan } = await moved();
    unwrap(await cluster.settle(cluster.node('n1').admin.move({ slots: '0-99', to: 's1', dry_run: false }, 5_000)));
    await cluster.untilPlanEnds();
    expect(await verify(cluster, 'n1', { plan })).toMatchObject({ result: 'clean' });
    const reshard = { shards: 1, dry_run: false };
    const { id } = unwrap(await cluster.settle(cluster.node('n1').admin.reshard(reshard, 5_000)));
    await cluster.untilPlanEnds();
    for (const each of [plan, id]) {
      const view = await verify(cluster, 'n1', { plan: each });
      expect([each, view.result, view.plan?.unchecked]).toEqual([each, 'clean', []]);
    }
  });

  it('reveal a record left on the source', async () => {
    const { cluster, plan, keys } = await moved();
    const victim = followerOf(cluster, 1);
    const key = Buffer.from(keys[0]!);
    const fields = { slot: slotOfKey(key), contentType: 'text/plain', revision: 3, version: 1, expiresMs: 0 };
    await tamper(
      cluster,
      victim,
      1,
      [recordKey(key), encodeRecord(key, fields, Buffer.from('v'))],
      [slotIndexKey(slotOfKey(key), key), Buffer.alloc(0)],
    );
    const view = await verify(cluster, 'n1', { plan });
    expect(view.result).toBe('differences');
    expect(differences(view)).toMatchObject([
      { kind: 'remains', nodes: [victim], slots: String(slotOfKey(key)), detail: 'records on disk: 1' },
    ]);
  });

  it('cannot be fully verified while slots move', async () => {
    const { cluster, plan } = await moved();
    const started = await startRun(cluster, 'n1', { plan, shards: ['s2'], mib_per_s: 1 });
    unwrap(await cluster.settle(cluster.node('n1').admin.move({ slots: '0-999', to: 's1', dry_run: false }, 5_000)));
    const refused = await cluster.settle(cluster.node('n2').admin.verify({ ...REQUEST, plan }, 5_000));
    expect(errorOf(refused)).toMatchObject({
      code: 'conflict',
      detail: 'plan p2 is still running: receipts cannot be verified while slots are moving',
    });
    await cluster.untilPlanEnds();
    const view = await awaitRun(cluster, started.id);
    expect(view.plan!.differences).toEqual([]);
    expect(view.plan!.unchecked).toEqual([expect.stringMatching(/^slot ownership .*: plan p2 has started/)]);
    expect(view.result).toBe('incomplete');
  });

  it('are unaffected by a concurrent empty plan', async () => {
    const { cluster, plan } = await moved();
    const { id } = await startRun(cluster, 'n1', { plan, shards: ['s2'], mib_per_s: 1 });
    const empty = await cluster.settle(cluster.node('n1').admin.move({ slots: '0-99', to: 's2', dry_run: false }, 5_000));
    expect(unwrap(empty)).toMatchObject({ id: 'p2', state: 'done', moves: [] });
    const view = await awaitRun(cluster, id);
    expect([view.result, view.plan!.unchecked]).toEqual(['clean', []]);
  });

  it('of an unknown plan are not found', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    const answer = await cluster.settle(cluster.node('n1').admin.verify({ ...REQUEST, plan: 'p9' }, 5_000));
    expect(errorOf(answer)).toEqual({ code: 'not_found', detail: 'plan p9 not found' });
  });
});
