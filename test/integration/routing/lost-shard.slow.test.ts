/** One of six shards has no majority: its requests fail at once, and the other shards are served as usual. */
import { describe, expect, it } from 'vitest';
import { leaseKey } from '../../../src/kv/api/format/lease-codec.ts';
import { scraperOf } from '../../support/scrape.ts';
import { errorOf, get, put, SimCluster } from '../../support/sim-cluster.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import { error, times } from '../redis/helpers.ts';
import { sleep } from '../snapshot/helpers.ts';
import { afterFirst, readAll, send, transfer } from '../txn/helpers.ts';
import { batch, call } from './http-calls.ts';
import { LOST, PROMPT_MS, start } from './lost-shard-scene.ts';

const TRY_AGAIN = error(/^TRYAGAIN/);

describe.each(['kill', 'isolate'] as const)('after the fault "%s" on two members', (fault) => {
  it('fails every kind of request at once, also on a node that has sent none', async () => {
    const { cluster, nodes, first, lost, last, pipeline, pass, lose, promptly } = await start(fault);
    lose();
    await pass(11_500);
    for (const node of nodes) {
      const lease = (await call(cluster, node, 'POST /v1/leases', { ttl: '60s' })).json().id;
      for (const [line, body] of [
        ...['GET', 'PUT', 'DELETE'].map((method) => [`${method} /v1/kv/${lost}`]),
        [`GET /v1/kv/${lost}?consistency=stale`],
        [`PUT /v1/kv/${lost}?lease=${lease}`],
        [`POST /v1/locks/${lost}?lease=${lease}`],
        ['GET /v1/kv?prefix=redis'],
        ['DELETE /v1/kv?prefix=redis'],
        ...[transfer(first, lost), transfer(lost, last), readAll([first, lost])].map((txn) => ['POST /v1/txn', txn]),
      ] as [string, object?][]) {
        const response = await promptly(() => call(cluster, node, line, body));
        expect(response.json(), response.text).toMatchObject({ status: 503, code: 'no_leader', shard: 's1' });
      }
      const results = await promptly(() =>
        batch(
          cluster,
          node,
          [lost, first].map((key) => ({ op: 'get', key })),
        ),
      );
      expect(results).toMatchObject([{ status: 503 }, { value: '0' }]);
      for (const command of [
        'get #',
        'set # 1',
        `mset # 1 ${last} 1`,
        'watch #',
        'dbsize',
        'subscribe __keyspace@0__:#',
      ]) {
        const replies = await promptly(() =>
          pipeline(node, `set ${first} 0`, command.replace('#', lost), `get ${last}`),
        );
        expect(replies, command).toEqual([{ '+': 'OK' }, TRY_AGAIN, '0']);
      }
      expect((await scraperOf(cluster, node)('shard_outage_seconds')).s1).toBeGreaterThan(10);
    }
    expect(cluster.errors).toEqual([]);
  });

  it('lets a request wait until the outage is as long as its timeout', async () => {
    const { cluster, outsider, lost, pass, lose, restore } = await start(fault);
    const lostAtMs = cluster.scheduler.nowMs;
    lose();
    await pass(6_000);
    const patient = cluster.send(outsider, put(lost, '1'), { timeoutMs: 30_000 });
    expect(errorOf(await cluster.execute(outsider, put(lost, '2'), { timeoutMs: 8_000 })).code).toBe('no_leader');
    expect(cluster.scheduler.nowMs - lostAtMs).toBeGreaterThan(8_000);
    expect(cluster.scheduler.nowMs - lostAtMs).toBeLessThan(9_500);
    await pass(5_000);
    await restore();
    expect((await cluster.settle(patient)).kind).not.toBe('failed');
    expect(await cluster.value(outsider, lost)).toBe('1');
  });

  it('serves stale reads within their bound, whatever their timeout', async () => {
    const { cluster, nodes, lost, pass, lose } = await start(fault);
    lose();
    await pass(6_000);
    // A node without a replica can spend so short a timeout on a member that is silent.
    for (const node of nodes.slice(0, fault === 'kill' ? 2 : 1))
      expect((await call(cluster, node, `GET /v1/kv/${lost}?consistency=stale&timeout=1s`)).text).toBe('0');
  });

  it('serves a request that is sent as soon as the shard has a leader', async () => {
    const { cluster, survivor, outsider, victims, lost, pass, lose, restore } = await start(fault);
    lose();
    await pass(15_000);
    await restore();
    // This node gets no heartbeat from the returning members.
    cluster.isolate(outsider, victims);
    await cluster.until(() => cluster.leaderOf(LOST) !== null, 'a leader');
    const onSurvivor = cluster.send(survivor, get(lost));
    // The outsider can learn of the leader only from the survivor, which may have had no part in the election.
    await cluster.until(() => cluster.node(survivor).host.get(LOST)!.leaderNode !== null, "the survivor's leader");
    const outcomes = await cluster.settle(Promise.all([onSurvivor, cluster.send(outsider, get(lost))]));
    expect(outcomes).toMatchObject([{ kind: 'found' }, { kind: 'found' }]);
  });

  it('grants every lease, from the first moment', async () => {
    const { cluster, nodes, outsider, first, lost, lose, promptly } = await start(fault);
    lose();
    expect((await call(cluster, outsider, `POST /v1/leases?near=${lost}`, { ttl: '60s' })).status).toBe(201);
    for (const [i, node] of times(20, () => nodes)
      .flat()
      .entries()) {
      const grant = await call(
        cluster,
        node,
        'POST /v1/leases',
        { ttl: '60s' },
        i % 3 ? {} : { 'idempotency-key': `g${i}` },
      );
      expect(grant.status, grant.text).toBe(201);
      const lock = await call(cluster, node, `POST /v1/locks/{${first}}${i}?lease=${grant.json().id}`);
      expect(lock.status, lock.text).toBe(200);
    }
    await promptly(() => call(cluster, outsider, `POST /v1/leases?near=${lost}`, { ttl: '60s' }));
  });

  it('locks no key elsewhere for a leader that has yet to notice the loss', async () => {
    const { cluster, survivor, lost, last, lose } = await start(fault);
    expect(cluster.leaderOf(LOST)).toBe(survivor);
    lose();
    await cluster.settle(send(cluster, transfer(lost, last), { node: survivor }));
    expect(await cluster.value(survivor, last)).toBe('0');
  });

  it('fails a key that the shard has locked elsewhere at once, and no other key of the pipeline', async () => {
    const { cluster, nodes, survivor, first, lost, last, pipeline, pass, lose, restore, promptly } = await start(fault);
    afterFirst(cluster, 'txn_lock', lose);
    await cluster.settle(send(cluster, transfer(lost, last), { node: survivor }));
    await pass(12_000);
    for (const node of nodes) {
      const commands = times(200, () => [`get ${first}`, `get ${last}`]).flat();
      const replies = await promptly(() => pipeline(node, ...commands));
      expect(replies).toEqual(times(200, () => ['0', TRY_AGAIN]).flat());
      expect((await call(cluster, node, `GET /v1/kv/${last}?consistency=stale`)).text).toBe('0');
    }
    await restore();
    await cluster.until(() => cluster.leaderOf(LOST) !== null, 'a leader');
    expect(await cluster.value(survivor, last)).toMatch(/^[01]$/);
  });
});

it.each(['set $lost 1; set $last 0', 'incr $lost; get $last', 'get $last; get $lost; append $lost x; get $last'])(
  'serves the healthy key of the pipeline "%s", whenever the shard is lost',
  async (text) => {
    for (let delayMs = 0; delayMs <= 20; delayMs += 2) {
      const { cluster, survivor, lost, last, pipeline, lose, pass } = await start('kill');
      cluster.scheduler.after(delayMs, lose);
      await pipeline(survivor, ...text.replaceAll('$lost', lost).replaceAll('$last', last).split('; '));
      await pass(delayMs);
      expect(await pipeline(survivor, `get ${last}`), `lost after ${delayMs} ms`).toEqual(['0']);
    }
  },
);

it('lets requests wait for the election once a majority is back', async () => {
  const { cluster, outsider, lost, pass, lose, restore } = await start('kill');
  lose();
  await pass(15_000);
  await restore();
  await cluster.until(() => !cluster.node(outsider).kv.unreachableShards().includes(LOST), 'a heartbeat');
  expect(cluster.leaderOf(LOST)).toBeNull();
  expect(await cluster.value(outsider, lost)).toBe('0');
});

it('places a lease near its key as soon as the shard has a leader again', async () => {
  const { cluster, outsider, lost, pass } = await start('isolate');
  cluster.network.filterRaft((frame) => dropMessages(frame, LOST, () => true));
  await pass(13_000);
  cluster.network.filterRaft(null);
  await cluster.until(() => cluster.leaderOf(LOST) !== null, 'a leader');
  const { id } = (await call(cluster, outsider, `POST /v1/leases?near=${lost}`, { ttl: '60s' })).json();
  expect(cluster.node(outsider).kv.shardOf(leaseKey(id))).toBe(LOST);
});

it('fails at once if the members are reachable, but do not reach each other', async () => {
  const { cluster, survivor, outsider, victims, lost, pass, promptly } = await start('isolate');
  for (const id of victims) cluster.isolate(id, [survivor, ...victims]);
  await pass(13_000);
  expect(errorOf(await promptly(() => cluster.execute(outsider, get(lost)))).code).toBe('no_leader');
});

it('fails at once on the last node of three, but not on a node that is cut off', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  cluster.isolate('n1');
  await cluster.settle(sleep(cluster, 20_000));
  cluster.heal();
  expect(await cluster.value('n1', 'k')).toBeNull();
  await cluster.untilHealthy();
  for (const id of ['n2', 'n3']) cluster.kill(id);
  await cluster.settle(sleep(cluster, 9_500));
  expect(errorOf(await cluster.settle(cluster.send('n1', get('k')), PROMPT_MS)).code).toBe('no_leader');
  const ending = cluster.node('n1').admin.endLease({ id: '1'.repeat(32) }, 8_000);
  expect(await cluster.settle(ending, PROMPT_MS)).toMatchObject({ error: { code: 'no_leader' } });
});
