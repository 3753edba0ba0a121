/** What an application and an operator see while one of six shards has no majority, or a node is frozen. */
import { describe, expect, it } from 'vitest';
import type { QuorateError } from '../../../src/kv/client/index.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { call } from '../routing/http-calls.ts';
import { LOST, start } from '../routing/lost-shard-scene.ts';
import { afterFirst, keyOn, send, transfer } from '../txn/helpers.ts';
import { TappedClient } from './tapped-client.ts';

const SHARD_LOST = { code: 'no_leader', problem: { shard: 's1', reason: 'shard_lost' } };
const LOCK_TEXT = /key ".+" on s\d is locked by a transaction that only s1 can decide.*quorate recover/;
const KEY_LOCKED = { code: 'no_leader', problem: { reason: 'key_locked' }, message: expect.stringMatching(LOCK_TEXT) };

/** Returns a hash tag of the shard, such as `{z3}`. It sorts after the keys of the scene. */
function tagOn(cluster: SimCluster, shard: number): string {
  for (let i = 0; ; i++)
    if (cluster.nodes[0]!.maps.ownerOf(slotOfKey(Buffer.from(`z${i}`))) === shard) return `{z${i}}`;
}

/** Reads a stream in the background. Its error, if any, becomes the last item. */
function collect<T>(stream: AsyncIterable<T>): (T | QuorateError)[] {
  const items: (T | QuorateError)[] = [];
  void (async () => {
    for await (const item of stream) items.push(item);
  })().catch((error) => items.push(error));
  return items;
}

/** Resolves to the simulated time that the work took, and to its result or error. */
async function timed(cluster: SimCluster, work: Promise<unknown>): Promise<[number, unknown]> {
  const startMs = cluster.scheduler.nowMs;
  const result = await cluster.settle(work.catch((error) => error));
  return [cluster.scheduler.nowMs - startMs, result];
}

/** A client whose requests to these nodes get no response while `frozen` lists them. */
function clientWithFrozen(cluster: SimCluster, frozen: readonly string[]) {
  return new TappedClient(cluster, {
    send: (request) => {
      if (!frozen.includes(new URL(request.url).hostname)) return cluster.http.send(request);
      return new Promise((_, reject) => {
        cluster.scheduler.after(request.timeoutMs, () => reject(new Error('timeout')));
        request.signal?.addEventListener('abort', () => reject(request.signal!.reason));
      });
    },
  }).client;
}

describe.each(['kill', 'isolate'] as const)('after the fault "%s" on two members', (fault) => {
  it('fails the calls that need the shard at once', async () => {
    const { cluster, first, lost, outsider, lose, pass } = await start(fault);
    lose();
    await pass(10_000);
    const { client } = new TappedClient(cluster, { endpoints: [`http://${outsider}`] });
    for (const run of [
      () => client.get(lost),
      () => client.put(lost, '1'),
      () => client.listPage({ prefix: 'redis' }),
      () => client.txn().put(first, '1').put(lost, '1').commit(),
      () => client.watch({ key: lost }).next(),
      () => client.snapshots({ prefix: 'redis' }).next(),
    ]) {
      // An isolated member accepts a request and holds it, so the client must not start with one.
      await cluster.settle(client.get(first));
      const [tookMs, error] = await timed(cluster, run());
      expect(error, `${run}`).toMatchObject(SHARD_LOST);
      expect(tookMs, `${run}`).toBeLessThan(fault === 'kill' ? 500 : 3_500);
    }
  });

  it('lets a call with a longer timeout wait for the shard', async () => {
    const { cluster, lost, lose, pass, restore } = await start(fault);
    lose();
    await pass(12_000);
    const read = new TappedClient(cluster).client.get(lost, { timeoutMs: 60_000 });
    await pass(15_000);
    await restore();
    expect(`${(await cluster.settle(read))?.value}`).toBe('0');
  });

  it('keeps the streams of a hash tag on a healthy shard current, and opens new ones', async () => {
    const { cluster, healthy, outsider, lose, pass } = await start(fault);
    const { client } = new TappedClient(cluster, { endpoints: [`http://${outsider}`], direct: false });
    const prefix = `${tagOn(cluster, healthy)}/`;
    const states = collect(client.snapshots({ prefix }));
    const events = collect(client.watch({ prefix }));
    await cluster.until(() => states.length + events.length === 2, 'the streams to start');
    lose();
    await pass(40_000);
    await cluster.settle(client.put(`${prefix}a`, '1'));
    await pass(200);
    expect(states).toMatchObject([{ size: 0 }, { size: 1 }]);
    expect(events).toMatchObject([{ type: 'synced' }, { type: 'put' }]);
    expect((await cluster.settle(client.snapshots({ prefix }).next())).value).toMatchObject({ size: 1 });
  });

  it('tells the consumer of each stream that needs the shard, and again when it is back', async () => {
    const { cluster, first, outsider, lose, pass, restore } = await start(fault);
    const { client } = new TappedClient(cluster, { endpoints: [`http://${outsider}`], direct: false });
    const election = client.election(`${tagOn(cluster, LOST)}leader`);
    const errors: QuorateError[] = [];
    const onStale = (error: QuorateError) => void errors.push(error);
    const events = collect(client.watch({ prefix: 'redis' }));
    const throwing = [collect(client.snapshots({ prefix: 'none' })), collect(election.observe())];
    const continuing = [collect(client.snapshots({ prefix: 'none', onStale })), collect(election.observe({ onStale }))];
    await cluster.until(() => [events, ...throwing, ...continuing].every(({ length }) => length === 1), 'first items');
    lose();
    await pass(11_000);
    expect(events).toMatchObject([{ type: 'synced' }, { type: 'stale', error: SHARD_LOST }]);
    expect(throwing.map((items) => items[1])).toMatchObject([SHARD_LOST, SHARD_LOST]);
    await cluster.settle(client.put(first, '1'));
    await pass(40_000);
    expect(errors).toMatchObject([SHARD_LOST, SHARD_LOST]);
    await restore();
    await cluster.until(() => events.length === 4 && continuing.every(({ length }) => length === 2), 'new items');
    expect(events.slice(2)).toMatchObject([{ type: 'synced' }, { type: 'put', key: Buffer.from(first) }]);
  });

  it('names the lock, its cause and the remedy for a key that the shard keeps locked', async () => {
    const { cluster, healthy, survivor, outsider, lost, lose, pass, restore } = await start(fault);
    const { client } = new TappedClient(cluster, { endpoints: [`http://${outsider}`], direct: false });
    const prefix = tagOn(cluster, healthy);
    const [locked, free] = [`${prefix}locked`, `${prefix}free`];
    await cluster.put(outsider, locked, '0');
    const [events, others] = [locked, free].map((key) => collect(client.watch({ key, progress: false })));
    const states = collect(client.snapshots({ prefix }));
    await cluster.until(() => [events!, others!, states].every(({ length }) => length === 1), 'first items');
    afterFirst(cluster, 'txn_lock', lose);
    const sent = send(cluster, transfer(lost, locked), { node: survivor });
    await pass(100);
    // This request ends before the outage is as long as its timeout.
    const early = await call(cluster, outsider, `GET /v1/kv/${encodeURIComponent(locked)}?timeout=7s`);
    expect(early.json().detail).toMatch(LOCK_TEXT);
    await cluster.settle(sent);
    await pass(5_000);

    for (const run of [
      () => client.get(locked),
      () => client.put(locked, '1'),
      () => client.snapshot([free, locked]),
      () => client.count({ prefix }),
      () => client.snapshots({ prefix }).next(),
    ]) {
      const [tookMs, error] = await timed(cluster, run());
      expect(error, `${run}`).toMatchObject(KEY_LOCKED);
      expect(tookMs, `${run}`).toBeLessThan(2_500);
    }
    expect(events![1]).toMatchObject({ type: 'stale', error: KEY_LOCKED });
    expect(states[1]).toMatchObject(KEY_LOCKED);
    expect(others).toHaveLength(1);

    const status = async () => unwrap(await cluster.settle(cluster.node(outsider).admin.cluster({}, 8_000)));
    const { health, findings } = await status();
    expect(findings).toContainEqual(expect.objectContaining({ code: 'keys_locked', severity: 'critical' }));
    expect(health).toMatch(/1 key on s\d is locked by transactions that only s1 can decide.*quorate recover/);
    expect(health).not.toContain('serving');
    await restore();
    await cluster.until(() => events!.length > 2, 'the watch to resume');
    expect((await status()).health).not.toContain('locked');
  });

  it('fails the writes into a range that the shard keeps locked at once, and serves the reads', async () => {
    const { cluster, healthy, survivor, outsider, lost, lose, pass, restore, promptly } = await start(fault);
    const { client } = new TappedClient(cluster, { endpoints: [`http://${outsider}`], direct: false });
    const log = tagOn(cluster, healthy);
    const prefix = `${log}/`;
    afterFirst(cluster, 'txn_prepare', lose);
    const txn = { compare: [{ prefix, exists: false }], success: [{ op: 'delete', key: lost }] };
    await cluster.settle(send(cluster, txn, { node: survivor }));
    await pass(10_000);
    for (const run of [() => client.put(`${prefix}a`, '1'), () => client.log(log).append('1')]) {
      const [tookMs, error] = await timed(cluster, run());
      expect(error, `${run}`).toMatchObject(KEY_LOCKED);
      expect(tookMs, `${run}`).toBeLessThan(2_500);
    }
    const empty = client.txn().ifEmpty({ prefix }).put(`${log}other`, '1');
    expect(await promptly(() => cluster.settle(empty.commit()))).toMatchObject({ succeeded: true });
    expect(await promptly(() => cluster.settle(client.count({ prefix })))).toBe(0);
    const [, everywhere] = await timed(cluster, client.txn().ifEmpty({ prefix: 'all/' }).put(log, '1').commit());
    expect(everywhere).toMatchObject(SHARD_LOST);
    const { health } = unwrap(await cluster.settle(cluster.node(outsider).admin.cluster({}, 8_000)));
    expect(health).toMatch(/1 range on s\d is locked by transactions that only s1 can decide/);
    await restore();
    await pass(10_000);
    await cluster.settle(client.put(`${prefix}a`, '1'));
  });
});

it('reaches a shard that works beyond a partition, although the nodes on this side report it as lost', async () => {
  const { cluster, victims, outsider, lost, pass } = await start('isolate');
  const { client } = new TappedClient(cluster, { endpoints: [`http://${outsider}`] });
  await cluster.settle(client.get(lost));
  const others = [...cluster.machines.keys()].filter((id) => !victims.includes(id));
  for (const id of victims) cluster.isolate(id, others);
  await pass(15_000);
  expect((await call(cluster, outsider, `GET /v1/kv/${lost}`)).json()).toMatchObject({ reason: 'shard_lost' });
  for (let i = 0; i < 10; i++) await cluster.settle(client.put(lost, `${i}`));
});

it('does not wait for the frozen members of a lost shard', async () => {
  const { cluster, victims, first, lost, lose, pass } = await start('isolate');
  const frozen: string[] = [];
  const client = clientWithFrozen(cluster, frozen);
  await cluster.settle(client.get(first));
  // The client fetches its map in the background, possibly from a victim.
  await pass(1_000);
  lose();
  frozen.push(...victims);
  await pass(12_000);
  // The client's map still names the surviving member as the leader.
  const [tookMs, error] = await timed(cluster, client.get(lost));
  expect(error).toMatchObject(SHARD_LOST);
  expect(tookMs).toBeLessThan(500);
});

it('tells the consumer of a stream if no node responds for 30 s', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const { client } = new TappedClient(cluster);
  const [events, states] = [collect(client.watch({ prefix: '' })), collect(client.snapshots({ prefix: '' }))];
  await cluster.until(() => events.length + states.length === 2, 'first items');
  for (const id of cluster.machines.keys()) cluster.kill(id);
  await cluster.scheduler.runFor(25_000);
  expect(events.length + states.length).toBe(2);
  await cluster.scheduler.runFor(17_000);
  expect([events[1], states[1]]).toMatchObject([{ type: 'stale' }, { code: 'unavailable' }]);
});

it('keeps retrying a write with an unknown outcome until its timeout', async () => {
  const { cluster, survivor, lost, lose } = await start('kill');
  const { client } = new TappedClient(cluster, { endpoints: [`http://${survivor}`], direct: false });
  lose();
  const [tookMs, error] = await timed(cluster, client.put(lost, '1'));
  expect(error).toMatchObject({ code: 'outcome_unknown' });
  expect(tookMs).toBeGreaterThan(8_500);
});

it('lets an administrator break a lock on a healthy shard, and does not deny a lease of the lost one', async () => {
  const { cluster, first, lost, outsider, lose, pass } = await start('kill');
  const { client } = new TappedClient(cluster);
  const grant = async (near: string): Promise<string> =>
    (await call(cluster, outsider, `POST /v1/leases?near=${near}`, { ttl: '10m' })).json().id;
  const [lease, lostLease] = [await grant(first), await grant(lost)];
  expect((await call(cluster, outsider, `POST /v1/locks/{${first}}?lease=${lease}`)).status).toBe(200);
  lose();
  await pass(12_000);
  await cluster.settle(client.admin.endLease(lease));
  expect(await cluster.settle(client.inspectLock(`{${first}}`))).toBeNull();
  expect((await timed(cluster, client.admin.endLease(lostLease)))[1]).toMatchObject(SHARD_LOST);
});

it('reads promptly through every node while a former leader is frozen', async () => {
  const cluster = await SimCluster.healthy({ nodes: 7, shards: 6 });
  const ids = [...cluster.machines.keys()];
  const keys = [1, 2].map((shard) => keyOn(cluster, shard, 'k'));
  // This makes every node cache the leader.
  for (const id of ids) await cluster.put(id, keys[0]!, '0');
  const [former, next] = cluster.node('n1').maps.membersOf(1) as [string, string];
  // The transfer changes the shard map, which the nodes could not fetch from a frozen controller.
  await cluster.chooseLeader(0, next);
  await cluster.settle(new TappedClient(cluster).client.admin.transferLeader('s1', next));
  cluster.isolate(former);
  const clients = ids
    .filter((id) => id !== former)
    .map((id) => new TappedClient(cluster, { endpoints: [`http://${id}`], direct: false }).client);
  for (const limitMs of [800, 150]) {
    const reads = clients.flatMap((client) => [client.listPage({}), client.snapshot(keys)]);
    const [tookMs, results] = await timed(cluster, Promise.all(reads));
    expect(results).toHaveLength(reads.length);
    expect(tookMs).toBeLessThan(limitMs);
  }
});

it('lists promptly through every node while a follower is frozen', async () => {
  const cluster = await SimCluster.healthy({ nodes: 7, shards: 6 });
  // The heartbeats that were sent to nodes which had not started yet must have timed out.
  await cluster.scheduler.runFor(3_000);
  const leaders = [1, 2, 3, 4, 5, 6].map((shard) => cluster.leaderOf(shard));
  const ids = [...cluster.machines.keys()];
  const follower = ids.find((id) => !leaders.includes(id))!;
  const client = clientWithFrozen(cluster, [follower]);
  cluster.isolate(follower);
  const lists = ids
    .filter((id) => id !== follower)
    .map((id) => new TappedClient(cluster, { endpoints: [`http://${id}`], direct: false }).client.listPage({}));
  expect((await timed(cluster, Promise.all(lists)))[0]).toBeLessThan(150);
  for (const _ of ids) {
    const [tookMs, page] = await timed(cluster, client.listPage({}));
    expect([tookMs < 700, page]).toMatchObject([true, { items: [] }]);
  }
});
