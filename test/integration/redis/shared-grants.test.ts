/** Channels and the commands on a whole database stay within a token's grants. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { UNLIMITED } from '../../../src/kv/api/limits/allowance.ts';
import { OK, type Resp } from '../../../src/kv/chaos/support/resp-client.ts';
import { Workspace } from '../../../src/kv/redis/keyspace/workspace.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { unwrap } from '../../support/sim-cluster.ts';
import { type SimConnection, SimRedis } from '../../support/sim-redis.ts';
import { secureCluster } from '../auth/secure-cluster.ts';

const NOPERM = { '-': expect.stringMatching(/^NOPERM /) };
const GRANTS = [
  { prefix: 'redis/0/app:', access: 'readwrite' },
  { prefix: 'redis/0/app:x', access: 'read' },
  { prefix: 'redis/0/shared:', access: 'read' },
];
/** Begins like the keys of databases, but is in none. */
const OUTSIDE = [{ prefix: 'redis/16/', access: 'readwrite' }];
const contents = ({ messages }: SimConnection): string[] =>
  messages.map((message) => (message as Resp[]).slice(-2).join(' '));

async function start() {
  const secure = await secureCluster();
  const redis = new SimRedis(secure.cluster);
  const connect = async (token: string, id = 'n1'): Promise<SimConnection> => {
    const connection = redis.connect(id);
    expect(await connection.call(['auth', token])).toEqual(OK);
    return connection;
  };
  const issued = await secure.issue('app', GRANTS);
  return { ...secure, connect, issued, root: await connect(ROOT_TOKEN), app: await connect(issued.token, 'n2') };
}

it('shows the union of the readable prefixes, and flushes only the writable ones', async () => {
  const { root, app } = await start();
  await root.call('mset app 1 app:1 1 app:x 1 app; 1 secret 1 shared:1 1 shared:2 1');
  const visible = ['app:1', 'app:x', 'shared:1', 'shared:2'];
  expect(await app.run('keys *', 'keys s*', 'dbsize')).toEqual([visible, visible.slice(2), 4]);
  const [cursor, first] = (await app.call('scan 0 count 3')) as [string, string[]];
  expect([first, await app.call(['scan', cursor])]).toEqual([visible.slice(0, 3), ['0', ['shared:2']]]);
  expect(await app.call('flushdb')).toEqual(OK);
  expect(await root.call('keys *')).toEqual(['app', 'app;', 'secret', 'shared:1', 'shared:2']);
  await root.run('select 1', 'set app:1 1');
  expect(await app.run('select 1', 'keys *', 'dbsize', 'scan 0', 'flushdb')).toEqual([OK, [], 0, ['0', []], NOPERM]);
});

it('FLUSHALL deletes only the writable keys of each database, and denies a token that has none', async () => {
  const { root, connect, issue } = await start();
  for (const database of [0, 1, 2]) await root.run(`select ${database}`, 'mset app:1 1 shared:1 1');
  const grants = [...GRANTS, { prefix: 'redis/2/', access: 'readwrite' }];
  const writer = await connect((await issue('writer', grants)).token);
  expect(await writer.run('select 1', 'flushall')).toEqual([OK, OK]);
  const reader = await connect((await issue('reader', [{ prefix: '', access: 'read' }, ...OUTSIDE])).token);
  expect(await reader.call('flushall')).toEqual(NOPERM);
  const left = await root.run(...[0, 1, 2].flatMap((database) => [`select ${database}`, 'keys *']));
  expect(left).toEqual([OK, ['shared:1'], OK, ['app:1', 'shared:1'], OK, []]);
});

it("does not continue at another token's cursor", async () => {
  const { root, app } = await start();
  await root.call('mset app:1 1 secret1 1 secret2 1 shared:1 1');
  const [cursor] = (await root.call('scan 0 count 2')) as [string];
  expect(await app.call(['scan', cursor])).toEqual(['0', ['app:1', 'shared:1']]);
});

it('treats a channel as the key of the same name', { tags: 'slow' }, async () => {
  const { root, app, connect, issued } = await start();
  expect(await app.call('subscribe app:1 secret')).toEqual(NOPERM);
  await app.run('subscribe shared:1', 'psubscribe *');
  expect(await root.run('publish shared:1 a', 'publish secret b', 'select 1', 'publish shared:1 c')).toEqual([
    2,
    0,
    OK,
    0,
  ]);
  const writer = await connect(issued.token);
  expect(await writer.run('publish shared:1 d', 'publish app:1 e')).toEqual([NOPERM, 1]);
  const block = await writer.run('multi', 'set app:1 v', 'select 1', 'publish app:1 f', 'exec', 'exists app:1');
  expect(block.slice(-2)).toEqual([NOPERM, 0]);
  expect(contents(app)).toEqual(['shared:1 a', 'shared:1 a', 'app:1 e']);
});

it('keeps the messages of a token for one database out of the others', { tags: 'slow' }, async () => {
  const { root, connect, issue } = await start();
  const tenant = await connect((await issue('tenant', [{ prefix: 'redis/1/', access: 'readwrite' }])).token, 'n2');
  const observer = await connect(ROOT_TOKEN, 'n3');
  await root.call('subscribe orders');
  await observer.run('select 1', 'subscribe orders');
  expect(await tenant.run('select 1', 'publish orders own')).toEqual([OK, 1]);
  expect(await (await connect(ROOT_TOKEN)).run('select 2', 'publish orders any')).toEqual([OK, 2]);
  expect([contents(root), contents(observer)]).toEqual([['orders any'], ['orders own', 'orders any']]);
});

it('denies a pipeline of messages in one round', async () => {
  const { app } = await start();
  const publish = vi.spyOn(Workspace.prototype, 'publish');
  onTestFinished(() => publish.mockRestore());
  expect(await app.run(...Array(50).fill('publish secret m'))).toEqual(Array(50).fill(NOPERM));
  expect(publish).toHaveBeenCalledTimes(50);
});

it('notifies only of readable keys', { tags: 'slow' }, async () => {
  const { cluster, root, app } = await start();
  for (const channel of ['__keyspace@0__:secret', '__keyevent@1__:set'])
    expect(await app.call(['subscribe', channel])).toEqual(NOPERM);
  await app.run('subscribe __keyevent@0__:set', 'psubscribe __keyspace@*');
  await root.run('set secret{k} 1', 'publish __keyevent@0__:set secret', 'select 1', 'set app:{k} 1');
  await root.run('select 0', 'set app:{k} 1');
  await cluster.until(() => app.messages.length >= 2, 'the notifications have arrived');
  expect(contents(app)).toEqual(['__keyspace@0__:app:{k} set', '__keyevent@0__:set app:{k}']);
});

it('lets a token forge no notification for a key that it may not write', async () => {
  const { connect, issue } = await start();
  const client = await connect((await issue('db0', [{ prefix: 'redis/0/', access: 'readwrite' }])).token);
  for (const channel of ['__keyspace@1__:k', '__keyevent@1__:del', '__keyspace@01__:k', '__keyevent@+1__:del'])
    expect(await client.call(['publish', channel, 'k'])).toEqual(NOPERM);
  expect(await client.call('publish __keyevent@0__:del k')).toBe(0);
});

it("counts notifications against the role's watches", async () => {
  const { asRoot, cluster, issued, connect } = await start();
  await asRoot('PUT /v1/admin/roles/app', { grants: GRANTS, limits: { watches: 1 } });
  const request = { filter: { kind: 'key', bytes: Buffer.from('k') }, cursor: null, initial: false } as const;
  const context = { timeoutMs: 1_000, noForward: false, requestId: '', allowance: { ...UNLIMITED, client: 'app' } };
  const stream = unwrap(await cluster.settle(cluster.node('n1').kv.watch({ ...request, encode: () => '' }, context)));
  const client = await connect(issued.token);
  expect(await client.call('psubscribe __key*')).toEqual({ '-': expect.stringContaining('allows 1 watches') });
  stream.close();
  expect(await client.call('psubscribe __key*')).toEqual(['psubscribe', '__key*', 1]);
});

it.each(['grant', 'token'])('ends a subscriber that loses its %s', { tags: 'slow' }, async (lost) => {
  const { cluster, asRoot, root, app, issued } = await start();
  await app.call('psubscribe *');
  if (lost === 'grant') await asRoot('PUT /v1/admin/roles/app', { grants: GRANTS.slice(0, 1) });
  else await asRoot(`DELETE /v1/admin/tokens/${issued.id}`);
  await cluster.until(() => app.isEnded, 'the subscriber is closed');
  expect(await root.call('publish shared:1 m')).toBe(0);
});

it('does not let a subscriber change its token', { tags: 'slow' }, async () => {
  const { app } = await start();
  await app.run('hello 3', 'psubscribe *');
  expect(await app.call(['auth', ROOT_TOKEN])).toEqual({ '-': expect.stringContaining('while it has subscriptions') });
});
