/** Writes to the key of a held lock. */
import { expect, it } from 'vitest';
import { MAX_BATCH_OPS } from '../../../src/kv/api/limits/cluster-limits.ts';
import { OK } from '../../../src/kv/chaos/support/resp-client.ts';
import { LEVEL_3, LEVEL_4 } from '../../../src/shardctrl/index.ts';
import { error, start as startRedis, times } from '../redis/helpers.ts';
import { ownerOf } from '../watch/test-watch.ts';
import { LeaseCluster } from './lease-cluster.ts';

const LOCK = 'm/lock';
const HELD = { status: 409, code: 'lock_held' };

async function hold(cluster: LeaseCluster, name = LOCK) {
  const lease = await cluster.grant();
  const { token } = await cluster.call(`POST /v1/locks/${name}?lease=${lease}`, { body: { holder: 'ada' } });
  const expectHeld = async () =>
    expect(await cluster.call(`GET /v1/locks/${name}`)).toMatchObject({ holder: 'ada', token });
  return { lease, token, expectHeld };
}

/** A transaction's home is the shard of its first key. Returns keys before and after the lock, on other shards. */
const neighbours = ({ sim }: LeaseCluster): string[] =>
  ['a', 'z'].map((start) => times(20, (i) => start + i).find((key) => ownerOf(sim, key) !== ownerOf(sim, LOCK))!);

it('rejects every single write, and names the way to break the lock', async () => {
  const cluster = await LeaseCluster.start();
  const { lease, token, expectHeld } = await hold(cluster);
  const path = `/v1/kv/${LOCK}`;
  const puts = ['', '?ttl=keep', '?ttl=1s', `?lease=${lease}`, `?lease=${await cluster.grant()}`];
  const updates = ['op=touch&ttl=1s', 'op=touch&ttl=none', 'op=incr'];
  const lines = [...puts.map((query) => `PUT ${path}${query}`), ...updates.map((query) => `POST ${path}?${query}`)];
  const detail = expect.stringMatching(`"${LOCK}".*quorate lease revoke ${lease} --force.*/v1/admin/leases/${lease}`);
  for (const line of [...lines, `DELETE ${path}`])
    for (const node of ['n1', 'n2', 'n3'])
      expect(await cluster.call(line, { node })).toMatchObject({ ...HELD, detail });
  expect(await cluster.call(`DELETE ${path}`, { headers: { 'if-match': `"${token}"` } })).toMatchObject(HELD);
  expect(await cluster.status(`PUT ${path}`, { headers: { 'if-none-match': '*' } })).toBe(412);
  const retried = { headers: { 'idempotency-key': 'once' } };
  expect(await cluster.call(`PUT ${path}`, retried)).toMatchObject(HELD);
  await expectHeld();
  expect(await cluster.status(`DELETE /v1/admin/leases/${lease}`)).toBe(200);
  expect(await cluster.status(`PUT ${path}`, retried)).toBe(201);
});

it('rejects a whole transaction, whichever shard is its home', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const { expectHeld } = await hold(cluster);
  // A transaction with many keys has a commit of its own, and the others share one.
  const others = [[], ...neighbours(cluster).map((key) => [key]), times(200, (i) => `a${i}`)];
  for (const write of [{ op: 'put', value: 'v' }, { op: 'delete' }, { op: 'touch', ttl: '1s' }, { op: 'incr' }]) {
    for (const keys of others) {
      const ops = [{ ...write, key: LOCK }, ...keys.map((key) => ({ op: 'put', key, value: 'v' }))];
      const compare = [{ key: LOCK, exists: false }];
      for (const body of [{ success: ops }, { compare, failure: ops }])
        expect(await cluster.call('POST /v1/txn', { body })).toMatchObject(HELD);
      expect(await cluster.call('POST /v1/txn', { body: { compare, success: ops } })).toMatchObject({
        succeeded: false,
      });
    }
  }
  expect(await cluster.keys()).toEqual([LOCK]);
  await expectHeld();
});

it('fails only the write to the lock in a batch, also if puts with a lease share a transaction', async () => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const { expectHeld } = await hold(cluster);
  for (const lease of [undefined, await cluster.grant()]) {
    const ops = [`a${lease}`, LOCK, `z${lease}`].map((key) => ({ op: 'put', key, value: 'v', lease }));
    const { results } = await cluster.call('POST /v1/batch', { body: { ops } });
    expect(results).toMatchObject([{ status: 201 }, { error: HELD }, { status: 201 }]);
  }
  await expectHeld();
});

it('deletes all other keys of a prefix, and then reports the lock', async () => {
  const cluster = await LeaseCluster.start();
  const { lease, expectHeld } = await hold(cluster);
  await cluster.attach(lease, ['m/a', 'm/z']);
  expect(await cluster.call('DELETE /v1/kv?prefix=m/')).toMatchObject({ deleted: 2, more: true });
  const detail = expect.stringMatching(/^only held locks remain in the range: .*"m\/lock".*lease revoke/);
  expect(await cluster.call('DELETE /v1/kv?prefix=m/')).toMatchObject({ ...HELD, detail });
  await expectHeld();
});

it('deletes the keys of a prefix behind a whole page of locks', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  for (let i = 0; i < MAX_BATCH_OPS + 1; i++) await hold(cluster, `m/lock${i}`);
  await cluster.attach(await cluster.grant(), ['m/y', 'm/z']);
  expect(await cluster.call('DELETE /v1/kv?prefix=m/')).toMatchObject({ deleted: 2, more: true });
  expect(await cluster.call('DELETE /v1/kv?prefix=m/')).toMatchObject(HELD);
});

it('does not take a key with a lease for a lock, even if its value names that lease', async () => {
  const cluster = await LeaseCluster.start();
  const id = await cluster.grant();
  for (const body of [{ id }, { id, holder: 'ada', port: 1 }, { id: await cluster.grant(), holder: 'ada' }, '{']) {
    expect(await cluster.status(`PUT /v1/kv/k?lease=${id}`, { body })).toBe(201);
    expect(await cluster.status('DELETE /v1/kv/k')).toBe(200);
  }
});

it('protects a lock that was taken before the upgrade, also after its slot has moved', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start({ level: LEVEL_3 });
  const { sim } = cluster;
  const { expectHeld } = await hold(cluster);
  for (const id of ['n1', 'n2', 'n3']) {
    sim.kill(id);
    sim.machine(id).supportedLevel = LEVEL_4;
    await sim.start(id);
    await sim.untilHealthy();
  }
  // Replicas of the previous release would apply this deletion, so all must.
  await hold(cluster, 'broken');
  expect(await cluster.status('DELETE /v1/kv/broken')).toBe(200);
  expect(await cluster.status('POST /v1/admin/upgrade/finalize', { body: {} })).toBe(200);
  await sim.until(() => sim.nodes.every(({ maps }) => maps.level === LEVEL_4), 'the new level');
  expect(await cluster.call(`DELETE /v1/kv/${LOCK}`)).toMatchObject(HELD);
  await cluster.startMove(Buffer.from(LOCK), (ownerOf(sim, LOCK) % 3) + 1);
  await sim.untilPlanEnds();
  expect(await cluster.call(`DELETE /v1/kv/${LOCK}`)).toMatchObject(HELD);
  await expectHeld();
});

it('fails only the Redis commands that write the lock', { tags: 'slow' }, async () => {
  const { cluster: sim, client } = await startRedis();
  const { expectHeld } = await hold(new LeaseCluster(sim), 'redis/0/lock');
  const held = error(/^ERR .*held lock.*lease revoke/);
  const writes = ['set lock 1', 'del lock', 'expire lock 1', 'append lock 1', 'rename lock b', 'rename a lock'];
  expect(await client.call('set a 1')).toEqual(OK);
  for (const write of [...writes, 'mset b 1 lock 1', ['eval', 'set b 1;del lock', '0']])
    expect(await client.call(write)).toEqual(held);
  expect((await client.run('multi', 'set b 1', 'del lock', 'exec')).at(-1)).toEqual(held);
  const pipeline = ['incr a', 'incr c', 'incr d', 'set lock 1', 'incr e', 'incr a', 'exists b'];
  expect(await client.run(...pipeline)).toEqual([2, 1, 1, held, 1, 3, 0]);
  await client.call(['mset', ...times(MAX_BATCH_OPS, (i) => [`z${i}`, 'v']).flat()]);
  expect(await client.run('flushdb', 'keys *')).toEqual([error(/^ERR some keys may remain: .*held lock/), ['lock']]);
  await expectHeld();
});
