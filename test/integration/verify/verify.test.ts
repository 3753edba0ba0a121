/** Replica and plan verification on a simulated cluster. */
import { describe, expect, it } from 'vitest';
import { encodeRecord } from '../../../src/kv/api/format/record-codec.ts';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { recordKey, slotIndexKey } from '../../../src/kv/storage/store/format/key-layout.ts';
import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import {
  awaitRun,
  differences,
  followerOf,
  KEYS,
  keyOf,
  populatedCluster,
  RECORD_TABLE,
  REQUEST,
  slotOf,
  startRun,
  tamper,
  verify,
} from './verify-helpers.ts';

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
    expect(cluster.node(victim).host.failed(1)).toBeUndefined();
    expect(view.shards.find(({ id }) => id === 's2')!.differences).toEqual([]);
    expect(cluster.errors).toEqual([expect.stringContaining('verification finished')]);
  });

  it('reports a missing record', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    const victim = followerOf(cluster, 1);
    const key = keyOf(cluster, 1);
    await tamper(cluster, victim, 1, [recordKey(Buffer.from(key)), null]);
    const view = await verify(cluster);
    const found = differences(view);
    expect(found.map(({ kind }) => kind)).toEqual(['records', 'index', 'replicas', 'record']);
    for (const { nodes, slots } of found) expect([nodes, slots]).toEqual([[victim], String(slotOf(key))]);
    const others = [...cluster.machines.keys()].filter((id) => id !== victim);
    const { revision } = (await cluster.put('n1', key, 'v', { idempotencyKey: 't' })) as { revision: number };
    const has = [
      ...others.map((id) => `${id} has revision ${revision}`),
      `${victim} has an index entry, but no record`,
    ];
    expect(found[3]).toMatchObject({ key });
    expect(found[3]!.detail.split('; ').sort()).toEqual(has.sort());
  });

  it('reports an extra record', { tags: 'slow' }, async () => {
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

  it('names both replicas of a two-replica shard', { tags: 'slow' }, async () => {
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

  it('match the slot owners', { tags: 'slow' }, async () => {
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

  it('verify after later plans and shard retirement', { tags: 'slow' }, async () => {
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

  it('reveal a record left on the source', { tags: 'slow' }, async () => {
    const { cluster, plan, keys } = await moved();
    const victim = followerOf(cluster, 1);
    await cluster.until(() => kvMachineOf(cluster.replica(victim, 1)).unowned.phase === null, 'the cleanup');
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

  it('cannot be fully verified while slots move', { tags: 'slow' }, async () => {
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

  it('are unaffected by a concurrent empty plan', { tags: 'slow' }, async () => {
    const { cluster, plan } = await moved();
    const { id } = await startRun(cluster, 'n1', { plan, shards: ['s2'], mib_per_s: 1 });
    const empty = await cluster.settle(
      cluster.node('n1').admin.move({ slots: '0-99', to: 's2', dry_run: false }, 5_000),
    );
    expect(unwrap(empty)).toMatchObject({ id: 'p2', state: 'done', moves: [] });
    const view = await awaitRun(cluster, id);
    expect([view.result, view.plan!.unchecked]).toEqual(['clean', []]);
  });

  it('of an unknown plan are not found', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster({ shards: 1 });
    const answer = await cluster.settle(cluster.node('n1').admin.verify({ ...REQUEST, plan: 'p9' }, 5_000));
    expect(errorOf(answer)).toEqual({ code: 'not_found', detail: 'plan p9 not found' });
  });
});
