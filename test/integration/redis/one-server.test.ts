/** Behind a load balancer, the nodes must act as one server: in scripts, PUBSUB and INFO. */
import { describe, expect, it, vi } from 'vitest';
import { OK } from '../../../src/kv/chaos/support/resp-client.ts';
import { kvMachineOf, shardReplicas } from '../../../src/kv/cluster/replica/state-access.ts';
import { type SimConnection, SimRedis } from '../../support/sim-redis.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { sleep } from '../snapshot/helpers.ts';
import { error, keys, mset, start, times } from './helpers.ts';

const LOAD = ['script', 'load', 'incr credits'];

async function tenants() {
  const { cluster, issue } = await secureCluster();
  const redis = new SimRedis(cluster);
  const connect = async (node: string, prefix: string): Promise<SimConnection> => {
    const { token } = await issue(node, [{ prefix, access: 'readwrite' }]);
    const client = redis.connect(node);
    expect(await client.call(`auth ${token}`)).toEqual(OK);
    return client;
  };
  return { all: await connect('n1', 'redis/'), app: await connect('n2', 'redis/0/app:'), cluster };
}

describe('a loaded script', () => {
  it('runs on the other nodes after its own has died, until it is flushed', async () => {
    const { cluster, clients } = await start();
    const sha = await clients[0]!.call(LOAD);
    cluster.kill('n1');
    expect(await clients[1]!.run(`evalsha ${sha} 0`, 'script flush')).toEqual([1, OK]);
    expect(await clients[2]!.run(`evalsha ${sha} 0`, `script exists ${sha}`)).toEqual([error(/^NOSCRIPT/), [0]]);
  });

  it('is fetched within a block by a node that has missed it', { tags: 'slow' }, async () => {
    const { redis, clients } = await start();
    const sha = await clients[0]!.call(LOAD);
    for (const id of ['n2', 'n3']) redis.listener(id).sharedScripts.cache.flush('');
    expect(redis.listener('n2').sharedScripts.cache.loaded()).toEqual([]);
    expect((await clients[1]!.run('multi', 'incr debits', `evalsha ${sha} 0`, 'get credits', 'exec')).at(-1)).toEqual([
      1,
      1,
      '1',
    ]);
    expect(await clients[2]!.call(`script exists ${sha}`)).toEqual([1]);
  });
});

it('counts the subscriptions on other nodes that the token may read', { tags: 'slow' }, async () => {
  const { all, app } = await tenants();
  await all.run('hello 3', 'subscribe app:a secret', 'psubscribe app:* secret*');
  const census = () => app.run('pubsub channels', 'pubsub numsub app:a secret app:a', 'pubsub numpat');
  expect(await census()).toEqual([['app:a'], ['app:a', 1, 'secret', 0, 'app:a', 1], 1]);
  await all.call('select 1');
  expect(await census()).toEqual([[], ['app:a', 0, 'secret', 0, 'app:a', 0], 0]);
});

it('rejects a pattern that would take long to match against all channels', { tags: 'slow' }, async () => {
  const { clients } = await start();
  await clients[0]!.run(['subscribe', ...keys(200, 'a'.repeat(1_000))]);
  expect(await clients[1]!.call(`pubsub channels *${'?'.repeat(600)}b`)).toEqual(error(/pattern too costly/));
});

describe('INFO', () => {
  it('adds up the nodes, and keeps its last count of keys during an outage', { tags: 'slow' }, async () => {
    const { cluster, client } = await start();
    await client.run('set a 1', 'set b 1 ex 100', 'select 3', 'set c 1');
    expect(await client.call('info')).toMatch(
      /connected_clients:3\r.*db0:keys=2,expires=1,avg_ttl=99\d{3}\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n$/s,
    );
    cluster.isolate('n1');
    await cluster.settle(sleep(cluster, 1_000));
    expect(await client.call('info')).toMatch(/db0:keys=2,/);
  });

  it('reports the keys later if estimating them takes longer than it waits', { tags: 'slow' }, async () => {
    const { cluster, client } = await start();
    await client.run('set a 1');
    for (const replica of cluster.nodes.flatMap(({ host }) => shardReplicas(host))) {
      const machine = kvMachineOf(replica);
      const estimate = machine.estimateKeys.bind(machine);
      machine.estimateKeys = (...args) => sleep(cluster, 3_000).then(() => estimate(...args));
    }
    expect(await client.call('info keyspace')).toBe('# Keyspace\r\n');
    await cluster.settle(sleep(cluster, 5_000));
    expect(await client.call('info keyspace')).toContain('db0:keys=1,');
  });

  it('answers the ready check of ioredis without asking other nodes', async () => {
    const { cluster, client } = await start();
    await client.run('set a 1', 'client setinfo lib-name ioredis');
    const estimates = vi.spyOn(cluster.node('n1').kv, 'estimateKeys');
    const ready = await client.call('info');
    expect(ready).toContain('loading:0');
    expect(ready).not.toContain('connected_clients');
    expect(estimates).not.toHaveBeenCalled();
    expect(await client.call('info')).toContain('db0:keys=1,');
    expect((await client.run('client setinfo lib-name ioredis', 'get a', 'info'))[2]).toContain('db0:keys=1,');
  });

  it('estimates large databases, within the grants', { tags: 'slow' }, async () => {
    const { all, app } = await tenants();
    const expiring = times(5_000, (i) => `set {${i % 50}}${i} v ex 1000`);
    await all.run(mset(keys(30, 'app:')), mset(keys(10_000)), 'select 1', ...expiring);
    expect(await app.call('info keyspace')).toBe('# Keyspace\r\ndb0:keys=30,expires=0,avg_ttl=0\r\n');
    const figures = /db0:keys=(\d+),expires=0,.*db1:keys=(\d+),expires=\2,/s.exec(String(await all.call('info')))!;
    expect(Math.abs(Number(figures[1]) / 10_030 - 1)).toBeLessThan(0.1);
    expect(Math.abs(Number(figures[2]) / 5_000 - 1)).toBeLessThan(0.1);
  });
});

it("names an operating system in INFO for which Redisson expects Lua's struct to pack a long in 8 bytes", async () => {
  const { client } = await start();
  expect(await client.call('info server')).toMatch(/^os:(?!.*Windows)\w/m);
});
