/** The features of level 2, which must work while nodes of the previous release run beside this build's. */
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { codeOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { OK, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { startValkey } from '../../support/valkey.ts';
import { startFollower } from '../support/follower.ts';
import { keyOfShard, keysNamed } from '../support/keys.ts';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { outputOf } from '../support/test-cluster.ts';
import { http, redis, WAIT_MS } from './traffic.ts';

export const SETTINGS = { QUORATE_DEFAULTS_REBUILD_AFTER_MS: '300000', QUORATE_HTTP_UNREADY_DELAY_MS: '4000' };

const WIDE_KEYS = keysNamed('wide', 1_500);
const REDIS_COMMANDS = ['RPUSH list a b', 'ZADD zset 2 b 1 a', `MSET ${WIDE_KEYS.join(' v ')} v`, 'PUBSUB NUMSUB news'];
const CREATE_BACKUP_TOKEN = 'tokens create backups --roles backup -o json';
const SCHEDULE_VERIFICATION = 'settings verify-every=10s';

const poll = <T>(read: () => Promise<T>) => expect.poll(read, { timeout: WAIT_MS, interval: 250 });

/** Returns the commands that import a list and a sorted set from a real Valkey. */
async function importCommands(): Promise<string[]> {
  const valkey = await startValkey();
  onTestFinished(valkey.close);
  const source = await RespClient.connect(valkey.url);
  await source.pipeline(['RPUSH imported x y', 'SELECT 1', 'ZADD imported 1 x'].map((line) => line.split(' ')));
  source.close();
  return [0, 1].map((database) => `import --from ${valkey.url}/${database}`);
}

export async function useSetsAndLocks(cluster: LocalCluster, node: LocalNode): Promise<void> {
  const replies = await redis(cluster, node.redis!, 'SADD left a b', 'SADD right b c', 'SINTER left right');
  expect(replies.at(-1)).toEqual(['b']);
  const lease = (await http(node.http, 'POST /v1/leases', { body: '{"ttl":"1h"}' }))['id'];
  for (const { id } of (await cluster.map()).shards) {
    const path = `/v1/locks/${await keyOfShard(cluster, id, 'fenced')}?lease=${lease}`;
    const token = Number((await http(node.http, `POST ${path}`))['token']);
    const late = await rawRequest(node.http, `${path}&token=${token - 1}`, { method: 'DELETE' });
    expect(codeOf(late)).toBe('lock_not_found');
    const release = () =>
      http(node.http, `DELETE ${path}&token=${token}`, { headers: { 'Idempotency-Key': `${token}` } });
    expect([await release(), await release()]).toEqual([{ released: true }, { released: true }]);
  }
}

export async function useRedisFeatures(cluster: LocalCluster): Promise<void> {
  const [first, second] = cluster.nodes.map((node) => node.redis) as [string, string];
  const subscriber = await RespClient.connect(second, cluster.access);
  await subscriber.call('SUBSCRIBE', 'news');
  expect(await redis(cluster, first, ...REDIS_COMMANDS)).toEqual([2, 2, OK, ['news', 1]]);
  subscriber.close();
  for (const command of await importCommands()) await outputOf(cluster, command.split(' '));
  const [sha] = await redis(cluster, first, 'SCRIPT LOAD return(7)');
  const replies = {
    'LRANGE list 0 -1': ['a', 'b'],
    'ZRANGE zset 0 -1': ['a', 'b'],
    [`EXISTS ${WIDE_KEYS.join(' ')}`]: WIDE_KEYS.length,
    [`EVALSHA ${sha} 0`]: 7,
    'LRANGE imported 0 -1': ['x', 'y'],
    'SELECT 1': OK,
    'ZSCORE imported x': '1',
    DBSIZE: 1,
  };
  expect(await redis(cluster, second, ...Object.keys(replies))).toEqual(Object.values(replies));
  await poll(async () => String(await redis(cluster, second, 'INFO keyspace'))).toMatch(/^db0:keys=\d{4}/m);
}

/** Deletes keys that the previous release has written, and restores them from a point. The caller reads them back. */
export async function useRestorePoints(cluster: LocalCluster, prefix: string): Promise<void> {
  const target = join(cluster.dir, 'points');
  const { token } = JSON.parse(await outputOf(cluster, CREATE_BACKUP_TOKEN.split(' ')));
  const follower = startFollower(target, { ...cluster.environment, QUORATE_TOKEN: token }, '--interval', '1s');
  onTestFinished(async () => void (await follower.stop()));
  const { created } = await follower.next();
  await cluster.connect().deletePrefix(prefix);
  await follower.next();
  await poll(() => cluster.clusterView()).toHaveProperty('last_restore_point');
  expect(await follower.stop('SIGTERM')).toBe(0);
  const restored = await outputOf(cluster, ['restore', target, '--at', created, '--prefix', prefix]);
  expect(restored).toMatch(/^restored [1-9]\d* keys/);
}

export async function useSettings(cluster: LocalCluster): Promise<void> {
  const client = cluster.connect();
  await poll(() => client.admin.settings()).toMatchObject({ rebuild_after: '5m', verify_every: '24h' });
  await outputOf(cluster, SCHEDULE_VERIFICATION.split(' '));
  await poll(async () => (await client.admin.cluster()).verification).toMatchObject({ result: 'clean' });
  await client.admin.changeSettings({ verifyEvery: '24h' });
}

/** Adds a node, which gets a replica as files. Then drains it, lets it join again, and removes it permanently. */
export async function useDrains(cluster: LocalCluster): Promise<void> {
  const client = cluster.connect();
  const node = await cluster.join('n4');
  await cluster.whenReady(node);
  await poll(async () => cluster.logOf(node)).toContain('restored from a snapshot');
  expect(cluster.nodes.some((each) => cluster.logOf(each).includes('"encoding":"files"'))).toBe(true);
  await outputOf(cluster, ['nodes', 'scale-down', node.id]);
  await cluster.kill(node, 'SIGTERM');
  await cluster.whenReady(node);
  await until('n4 to join again', WAIT_MS, async () =>
    (await client.admin.cluster()).nodes.some(({ id }) => id === node.id),
  );
  await outputOf(cluster, ['nodes', 'drain', node.id, '--permanent']);
  await cluster.kill(node, 'SIGTERM');
  cluster.forget(node);
}
