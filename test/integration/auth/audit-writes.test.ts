/** The setting `audit_writes`: which writes get an audit record, and what it contains. */
import { expect, it } from 'vitest';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { authSettings, ROOT_TOKEN } from '../../support/sim-auth.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { start as startRedis } from '../redis/helpers.ts';
import { sleep } from '../snapshot/helpers.ts';
import { CACHE_MS, secureCluster } from './secure-cluster.ts';

const SETTINGS = 'PUT /v1/admin/settings';

interface WriteRecord {
  readonly msg: string;
  readonly address?: string;
  readonly operation: string;
  readonly key: string;
  readonly outcome: string;
  readonly revision: string | null;
}

/** Returns the records of writes since the previous call. */
const take = (cluster: SimCluster): WriteRecord[] =>
  (cluster.audited.splice(0) as WriteRecord[]).filter(({ msg }) => msg === 'key written');

const summary = (records: readonly WriteRecord[]): string[] =>
  records.map(({ operation, key, outcome }) => `${operation} ${key}${outcome === 'unknown' ? '?' : ''}`).sort();

const shardOf = (cluster: SimCluster, key: string): number =>
  cluster.node('n1').maps.ownerOf(slotOfKey(Buffer.from(key)));

/** Returns a key's leader, and a node that has to forward the key's writes. */
function nodesFor(cluster: SimCluster, key: string): { leader: string; entry: string } {
  const leader = cluster.leaderOf(shardOf(cluster, key))!;
  return { leader, entry: leader === 'n1' ? 'n2' : 'n1' };
}

async function start(prefixes = ['app/a'], nodes = 3) {
  const secure = await secureCluster({ nodes });
  const { token, id } = await secure.issue();
  expect((await secure.asRoot(SETTINGS, { audit_writes: prefixes })).json().audit_writes).toEqual(prefixes);
  const send = (line: string, body?: unknown, node = 'n1') => secure.call(token, line, { body, node });
  const grant = async (ttl = '60s'): Promise<string> => (await send('POST /v1/leases', { ttl })).json().id;
  return { ...secure, token, id, send, grant, written: () => summary(take(secure.cluster)) };
}

it('records the token, key, operation and revision on every node at once, and never the value', async () => {
  const { cluster, id, send, asRoot, written } = await start(['app/a'], 5);
  for (const node of cluster.machines.keys()) {
    const { headers } = await send('PUT /v1/kv/app/a', 'secret', node);
    expect(take(cluster)).toEqual([
      {
        ...{ msg: 'key written', audit: true, token_id: id, token_name: 'app', address: 'client' },
        ...{ method: 'PUT', path: '/v1/kv/app/a', operation: 'put', key: 'app/a', key_encoding: 'utf8' },
        ...{ outcome: 'applied', revision: JSON.parse(headers['etag']!) },
      },
    ]);
  }
  await send('POST /v1/kv/app/a%FF%0A?op=incr&by=987654');
  const records = take(cluster);
  expect(records).toMatchObject([{ operation: 'incr', key: 'YXBwL2H/Cg==', key_encoding: 'base64' }]);
  expect(JSON.stringify(records)).not.toContain('987654');
  await asRoot(SETTINGS, { audit_writes: null });
  for (const node of cluster.machines.keys()) await send('PUT /v1/kv/app/a', 'v', node);
  expect(written()).toEqual([]);
});

it('records each changed key of a batch, a transaction and a deletion by prefix, and nothing else', async () => {
  const { send, written } = await start();
  const put = (key: string) => ({ op: 'put', key, value: 'v' });
  const ops = [
    ...[put('app/a1'), put('app/b'), { ...put('app/a1'), if_none_match: '*' }, { op: 'get', key: 'app/a1' }],
    ...[
      { op: 'incr', key: 'app/a1' },
      { op: 'touch', key: 'app/a1', ttl: '1h' },
      { op: 'delete', key: 'app/a2' },
    ],
  ];
  await send('POST /v1/batch', { ops });
  expect(written()).toEqual(['put app/a1', 'touch app/a1']);
  const txn = {
    compare: [{ key: 'app/a2', exists: true }],
    success: [{ op: 'delete', key: 'app/a1' }],
    failure: [{ op: 'get', key: 'app/a1' }, put('app/a2'), { op: 'delete', key: 'app/a3' }, put('app/b')],
  };
  await send('POST /v1/txn', txn);
  expect(written()).toEqual(['put app/a2']);
  await send('POST /v1/txn', txn);
  expect(written()).toEqual(['delete app/a1']);
  await send('POST /v1/txn', { success: [put('app/a4'), { op: 'incr', key: 'app/a2' }] });
  expect(written()).toEqual([]);
  await send('POST /v1/batch', { ops: Array.from({ length: 300 }, (_, i) => put(`app/a/${i}`)) });
  expect(written()).toHaveLength(300);
  await send('DELETE /v1/kv?prefix=app/');
  expect(new Set(written()).size).toBe(301);
});

it('records the entry of an append, also if the prefix excludes the counter', async () => {
  const { cluster, send, written } = await start(['app/{log}/']);
  const { key, revision } = (await send('POST /v1/kv/app/%7Blog%7D?op=append', 'v')).json();
  expect(take(cluster)).toMatchObject([{ operation: 'append', key, revision }]);
  const append = { op: 'append', key: 'app/{log}', value: 'v' };
  await send('POST /v1/txn', { success: [append, append] });
  expect(written()).toEqual([2, 3].map((position) => `append app/{log}/${String(position).padStart(20, '0')}`));
  const { leader, entry } = nodesFor(cluster, 'app/{log}');
  cluster.network.partition(leader, entry, true);
  expect((await send('POST /v1/kv/app/%7Blog%7D?op=append&timeout=200ms', 'v', entry)).status).toBe(504);
  expect(written()).toEqual(['append app/{log}?']);
});

it('records locks, and the keys that a revocation deletes, but no expiry', async () => {
  const { cluster, send, grant, asRoot, written } = await start();
  const [first, second, third] = [await grant(), await grant(), await grant('1s')];
  await send(`PUT /v1/kv/app/a-expires?lease=${third}`, 'v');
  for (const key of ['a1', 'a2', 'b']) await send(`PUT /v1/kv/app/${key}?lease=${first}`, 'v');
  await send('PUT /v1/kv/app/a2', 'detached');
  expect(written()).toEqual(['put app/a-expires', 'put app/a1', 'put app/a2', 'put app/a2']);
  const { token } = (await send(`POST /v1/locks/app/a-lock?lease=${first}`)).json();
  expect(take(cluster)).toMatchObject([{ operation: 'lock', key: 'app/a-lock', revision: token }]);
  expect((await send(`POST /v1/locks/app/a-lock?lease=${second}&wait=100ms`)).status).toBe(409);
  while ((await send('GET /v1/kv/app/a-expires')).status === 200) await cluster.settle(sleep(cluster, 500));
  expect(written()).toEqual([]);
  await send(`DELETE /v1/leases/${first}`);
  expect(written()).toEqual(['delete app/a1', 'unlock app/a-lock']);
  await send(`POST /v1/locks/app/a-lock?lease=${second}`);
  await send(`DELETE /v1/locks/app/a-lock?lease=${second}`);
  await send(`PUT /v1/kv/app/a3?lease=${second}`, 'v');
  expect(written()).toEqual(['lock app/a-lock', 'put app/a3', 'unlock app/a-lock']);
  await asRoot(`DELETE /v1/admin/leases/${second}`);
  expect(take(cluster)).toMatchObject([{ operation: 'delete', key: 'app/a3', token_name: 'root', outcome: 'applied' }]);
});

it('records a write and both branches of a transaction whose responses are lost', async () => {
  const { cluster, send, written } = await start();
  const { leader, entry } = nodesFor(cluster, 'app/a{t}');
  cluster.network.partition(leader, entry, true);
  const txn = { success: [{ op: 'incr', key: 'app/a{t}1' }], failure: [{ op: 'delete', key: 'app/a{t}2' }] };
  expect((await send('PUT /v1/kv/app/a{t}?timeout=100ms', 'v', entry)).status).toBe(504);
  expect((await send('POST /v1/txn?timeout=100ms', txn, entry)).status).toBe(504);
  expect(written()).toEqual(['delete app/a{t}2?', 'incr app/a{t}1?', 'put app/a{t}?']);
});

it('records a write whose client has disconnected', async () => {
  const { cluster, send, written } = await start();
  const { leader, entry } = nodesFor(cluster, 'app/a');
  await send('PUT /v1/kv/app/a', 'old', entry);
  written();
  cluster.network.partition(leader, entry, true);
  const request = { method: 'PUT', url: '/v1/kv/app/a', headers: {}, body: Buffer.from('v'), isClientGone: () => true };
  await cluster.settle(serveRequest(cluster.node(entry), request), 1_000);
  expect([written(), await cluster.value(leader, 'app/a')]).toEqual([['put app/a?'], 'v']);
});

it('records the keys of a revoked lease that are deleted only after the response', async () => {
  const { cluster, send, written } = await start(['app/a'], 6);
  const [near, far] = [1, 2].map((shard) =>
    Array.from({ length: 20 }, (_, i) => `app/a${i}`).find((key) => shardOf(cluster, key) === shard),
  );
  const lease = (await send(`POST /v1/leases?near=${near}`, { ttl: '60s' })).json().id;
  await send(`PUT /v1/kv/${far}?lease=${lease}`, 'v');
  // This read waits until the put's transaction has unlocked the lease.
  expect((await send(`GET /v1/leases/${lease}`)).status).toBe(200);
  written();
  const { maps } = cluster.node('n1');
  const lost = maps.membersOf(2).filter((node) => !maps.membersOf(1).includes(node));
  for (const node of lost) cluster.kill(node);
  await cluster.until(() => cluster.leaderOf(1) !== null, 'a leader');
  expect((await send(`DELETE /v1/leases/${lease}?timeout=3s`, undefined, maps.membersOf(1)[0])).status).toBe(504);
  expect(written()).toEqual([`delete ${far}?`]);
});

it('applies to a node that was down while it was set, from its first write on', async () => {
  const { cluster, asRoot, call } = await secureCluster({ nodes: 4 });
  for (const node of ['n3', 'n4']) {
    // The node restarts with a shard map only if its controller replica has had time to store one.
    await cluster.settle(sleep(cluster, 5_000));
    cluster.kill(node);
    await cluster.until(() => [0, 1, 2].every((group) => cluster.leaderOf(group) !== null), 'leaders');
    expect((await asRoot(SETTINGS, { audit_writes: [node] })).status).toBe(200);
    await cluster.start(node);
    expect((await call(ROOT_TOKEN, `PUT /v1/kv/${node}`, { node })).status).toBe(201);
    await cluster.untilHealthy();
    expect(summary(take(cluster))).toEqual([`put ${node}`]);
  }
});

async function startWithRedis() {
  const started = await startRedis({ auth: authSettings(CACHE_MS) });
  const { cluster, clients } = started;
  await cluster.settle(cluster.node('n1').admin.changeSettings({ audit_writes: ['redis/0/a'] }, 8_000));
  for (const client of clients) await client.call(['auth', ROOT_TOKEN]);
  return started;
}

it('records the writes of Redis commands, blocks and scripts', async () => {
  const { cluster, client } = await startWithRedis();
  async function written(...commands: Parameters<typeof client.run>): Promise<string[]> {
    await client.run(...commands);
    return summary(take(cluster)).map((text) => text.replace('redis/0/', ''));
  }
  await client.call('set a secret');
  expect(take(cluster)).toMatchObject([{ token_name: 'root', method: 'REDIS', key: 'redis/0/a', outcome: 'applied' }]);
  expect(await written('set a v nx', 'del a0', 'get a', 'set b v', 'publish a v')).toEqual([]);
  expect(await written('incr a1')).toEqual(['incr a1']);
  expect(await written('hset a2 field secret')).toEqual(['put a2']);
  expect(await written(`hset a2 long ${'v'.repeat(100)}`)).toEqual(['put a2']);
  expect(await written('hset a2 spliced v')).toEqual(['put a2']);
  expect(await written('hdel a2 other')).toEqual([]);
  expect(await written('rename a2 a3')).toEqual(['delete a2', 'put a3']);
  expect(await written('multi', 'rpush a4 v', 'set b v', 'del a', 'exec')).toEqual(['delete a', 'put a4']);
  expect(await written(['eval', 'sadd a5 v', 0])).toEqual(['put a5']);
  expect(await written('flushdb')).toEqual(['delete a1', 'delete a3', 'delete a4', 'delete a5']);
});

it('names no address for a write that Redis commands from several addresses share', async () => {
  const { cluster, redis } = await startWithRedis();
  const clients = ['first', 'second', 'third'].map((address) => redis.connect('n1', address));
  for (const client of clients) await client.call(['auth', ROOT_TOKEN]);
  await cluster.settle(Promise.all(clients.map((client, i) => client.send(`sadd a ${i}`))));
  const addresses = take(cluster).map(({ address }) => address);
  expect(addresses.at(-1)).toBeUndefined();
  expect(addresses).not.toEqual([]);
  await clients[1]!.call('sadd a alone');
  expect(take(cluster)).toMatchObject([{ address: 'second' }]);
});

it('records the deletion of FLUSHDB whose first response is lost', async () => {
  const { cluster, clients } = await startWithRedis();
  const { leader, entry } = nodesFor(cluster, 'redis/0/a');
  const client = clients[Number(entry.slice(1)) - 1]!;
  await client.call('set a v');
  take(cluster);
  const { kv } = cluster.node(entry);
  const { batch } = kv;
  kv.batch = (...call) => {
    cluster.network.partition(leader, entry, true);
    void sleep(cluster, 200).then(() => {
      cluster.network.resetConnection(leader, entry);
      cluster.heal();
    });
    return batch(...call);
  };
  await client.call('flushdb');
  expect(summary(take(cluster))).toEqual(['delete redis/0/a']);
});
