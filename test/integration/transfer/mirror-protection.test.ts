/** Until it is promoted, a mirror's destination accepts only the mirror's writes under its prefix. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { checkpointKey } from '../../../src/kv/api/data/mirror-keys.ts';
import { databasePrefix } from '../../../src/kv/api/redis/redis-keys.ts';
import { setReadOnly } from '../../../src/kv/storage/store/commands/set-read-only.ts';
import { listCheckpoints, listedStatusOf, reset } from '../../../src/kv/tools/mirror/checkpoint.ts';
import { promote } from '../../../src/kv/tools/mirror/destination.ts';
import { LEVEL_5, LEVEL_6 } from '../../../src/shardctrl/index.ts';
import { authSettings, ROOT_TOKEN } from '../../support/sim-auth.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { TappedClient } from '../client/tapped-client.ts';
import { error, start as startRedis } from '../redis/helpers.ts';
import { keysNamed, type SimCluster, unwrap } from '../scenarios/helpers.ts';
import { ALL, codeAt, contentsOf, createScene, putAll, type Scene, scenario, slowScenario } from './mirror-scene.ts';

const NODES = ['n1', 'n2', 'n3'];
const A = Buffer.from('a/');
const READ_ONLY = { code: 'read_only', status: 409 };

/** Returns the distinct results of puts to all shards through the nodes. */
async function putCodes(cluster: SimCluster, nodes = NODES): Promise<string[]> {
  const puts = nodes.flatMap((node) => keysNamed('a/', 20).map((key) => codeAt(cluster, node, `PUT /v1/kv/${key}`)));
  return [...new Set(await Promise.all(puts))];
}

async function mirrorOnce({ start }: Scene, prefix = A): Promise<void> {
  expect(await start({ prefix, once: true }).ended).toBeUndefined();
}

const statusesOf = async ({ destination }: Scene) =>
  (await listCheckpoints(destination, ALL)).map((mirror) => listedStatusOf(mirror, 0));

scenario('refuses every kind of write until the promotion', async (scene) => {
  const { to, source, destination: client } = scene;
  await putAll(source, ['a/k', 'a/n'], '1');
  await client.put('a', 'beside the prefix');
  await mirrorOnce(scene);
  const [before, lease] = [await contentsOf(client), await client.grantLease({ ttl: '1h' })];
  const wide = client.txn();
  for (const key of [...keysNamed('b/', 150), 'a/k']) wide.put(key, 'v');
  const writes = {
    put: () => client.put('a/new', 'v'),
    delete: () => client.delete('a/k'),
    incr: () => client.incr('a/n'),
    touch: () => client.touch('a/k', '1s'),
    append: () => client.log('a/{log}').append('v'),
    'leased put': () => client.put('a/k', 'v', { lease }),
    lock: () => client.lock('a/lock'),
    'success branch': () => client.txn().put('b/1', 'v').put('b/2', 'v').delete('a/k').commit(),
    'wide transaction': () => wide.commit(),
    prefix: () => client.deletePrefix('a/'),
    'narrower prefix': () => client.deletePrefix('a/missing'),
    'wider prefix': () => client.deletePrefix('a'),
    'overlapping range': () => client.deleteRange({ start: 'a', end: 'a/l' }),
  };
  for (const [name, write] of Object.entries(writes)) await expect(write(), name).rejects.toMatchObject(READ_ONLY);
  const [put, checkpoint] = [{ op: 'put', key: 'a/k', value: 'v' }, `${checkpointKey(A)}`];
  const compare = [{ key: checkpoint, revision: '1' }];
  const success = [{ op: 'put', key: checkpoint, value: 'v' }];
  expect(await codeAt(to, 'n1', 'POST /v1/txn', { compare, success, failure: [put] })).toBe('read_only');
  expect(await putCodes(to)).toEqual(['read_only']);
  expect(await contentsOf(client)).toEqual(before);
  expect(await statusesOf(scene)).toMatchObject([{ state: 'following', read_only: true }]);

  await promote(client, ALL);
  expect(await putCodes(to)).toEqual(['ok']);
  expect(await statusesOf(scene)).toMatchObject([{ state: 'promoted', read_only: false }]);
  // The append comes last, because its counter would remain in the deleted ranges.
  const { lock: _, append, ...others } = writes;
  for (const write of [...Object.values(others), append]) await write();
});

slowScenario('fails only the protected writes of a batch, and of puts that share a lease', async (scene) => {
  const { to, destination } = scene;
  await mirrorOnce(scene);
  const { id } = await destination.grantLease({ ttl: '1h' });
  const ops = [...keysNamed('a/', 6), ...keysNamed('b/', 6)].flatMap((key) => [
    { op: 'put', key, value: 'v' },
    { op: 'put', key: `${key}leased`, value: 'v', lease: id },
  ]);
  const request = {
    url: 'http://n1/v1/batch',
    headers: {},
    timeoutMs: 5_000,
    body: Buffer.from(JSON.stringify({ ops })),
  };
  const { results } = JSON.parse(`${(await to.http.send({ method: 'POST', ...request })).body}`);
  expect(results.map(({ status }: { status: number }) => status)).toEqual(ops.map((_, i) => (i < 12 ? 409 : 201)));
});

slowScenario('refuses an append whose entry is under the prefix, although its counter is not', async (scene) => {
  await mirrorOnce(scene, Buffer.from('{log}/'));
  await expect(scene.destination.log('{log}').append('v')).rejects.toMatchObject(READ_ONLY);
  expect(await contentsOf(scene.destination)).toEqual([]);
});

it('answers READONLY over the Redis protocol, and serves the other commands of a pipeline', async () => {
  const { cluster, client } = await startRedis();
  const run = (...commands: string[]) => client.run(...commands);
  await run('set a1 1', 'set b 1', 'hset ah f v');
  const prefix = btoa(`${databasePrefix(0)}a`);
  unwrap(await cluster.settle(cluster.node('n1').admin.setReadOnly({ prefix, read_only: true, if_epoch: 0 }, 5_000)));
  const refused = [
    'set a1 2',
    'del a1',
    'incr a1',
    'expire a1 1',
    'hset ah g v',
    'rename b a2',
    'mset c 1 a1 2',
    'flushdb',
    'flushall',
  ];
  expect(await run(...refused)).toEqual(refused.map(() => error(/^READONLY /)));
  expect(await client.call(['eval', 'set c 1;set a1 2', '0'])).toEqual(error(/^READONLY /));
  expect((await run('multi', 'set c 1', 'set a1 2', 'exec')).at(-1)).toEqual(error(/^READONLY /));
  expect(await run('incr b', 'incr a1', 'incr b', 'get a1', 'dbsize')).toEqual([2, error(/^READONLY /), 3, '1', 3]);
});

slowScenario('lets keys expire and leases end under the empty prefix', async (scene) => {
  const { source, destination, start, until } = scene;
  const lease = await destination.grantLease({ ttl: '1h' });
  await destination.put('leased', 'v', { lease });
  await reset(destination, ALL);
  // The mirror stops before its first cut after the protection, so the leased key is still there.
  const { writer, stop } = start();
  writer.intercept = ({ url }, forward) => (url.includes('/v1/time') ? new Promise(() => {}) : forward());
  await until(() => writer.sent.some(({ url }) => url.includes('/v1/time')));
  stop();
  await expect(destination.delete('leased')).rejects.toMatchObject(READ_ONLY);
  await destination.revokeLease(lease.id);
  expect(await contentsOf(destination)).toEqual([]);
  await source.put('brief', 'v', { ttl: '10s' });
  await mirrorOnce(scene, ALL);
  expect(await contentsOf(destination)).toHaveLength(1);
  await until(async () => (await contentsOf(destination)).length === 0);
});

slowScenario('holds on a node with an outdated map, which also accepts writes after the promotion', async (scene) => {
  const { to, destination } = scene;
  const lead = async (node: string) => {
    for (const shard of ['s1', 's2', 's3']) await destination.admin.transferLeader(shard, node);
  };
  const freezeMap = () => vi.spyOn(to.node('n3').maps, 'offer').mockReturnValue();
  await lead('n1');
  const frozen = freezeMap();
  await mirrorOnce(scene);
  await lead('n3');
  expect(await putCodes(to)).toEqual(['read_only']);
  frozen.mockRestore();
  await lead('n1');
  await scene.until(() => to.node('n3').maps.readOnly.prefixes.length > 0);
  freezeMap();
  await promote(destination, ALL);
  expect(await putCodes(to)).toEqual(['ok']);
  expect(await codeAt(to, 'n3', 'DELETE /v1/kv?prefix=a')).toBe('ok');
});

slowScenario('holds on a node that was down when the mirror began, and after a restart of all', async (scene) => {
  const { to, until } = scene;
  to.kill('n3');
  await mirrorOnce(scene);
  for (const node of ['n1', 'n2']) to.kill(node, 'power-cut');
  for (const node of ['n3', 'n2']) await to.boot(node);
  await until(async () => (await codeAt(to, 'n3', 'GET /readyz')) === 'ok');
  expect(await putCodes(to, ['n2', 'n3'])).toEqual(['read_only']);
});

slowScenario('moves with the slots, even if their new shard has not logged it', async (scene) => {
  const { to, destination, until } = scene;
  await mirrorOnce(scene);
  const ignored = vi.spyOn(setReadOnly, 'apply').mockReturnValue({ kind: 'ok' });
  onTestFinished(() => ignored.mockRestore());
  const { id } = await destination.admin.reshard({ shards: 5 });
  await until(async () => (await destination.admin.planStatus(id!))!.state === 'done');
  expect(await putCodes(to)).toEqual(['read_only']);
});

slowScenario('does not finish a promotion until every shard accepts writes', async (scene) => {
  await mirrorOnce(scene);
  const ignored = vi.spyOn(setReadOnly, 'apply').mockReturnValue({ kind: 'ok' });
  onTestFinished(() => ignored.mockRestore());
  await expect(promote(scene.destination, ALL)).rejects.toMatchObject({ code: 'unavailable' });
  ignored.mockRestore();
  await promote(scene.destination, ALL);
  expect(await putCodes(scene.to)).toEqual(['ok']);
});

slowScenario("ignores a mirror's request for protection that arrives after the promotion", async (scene) => {
  const { to, destination, start, until } = scene;
  const { writer, ended } = start({ prefix: A });
  let deliver: (() => void) | undefined;
  writer.intercept = ({ method }, forward) =>
    method === 'PUT' && !deliver ? new Promise((resolve) => (deliver = () => resolve(forward()))) : forward();
  await until(() => deliver);
  await promote(destination, ALL);
  deliver!();
  expect(await ended).toContain('promoted');
  expect(await putCodes(to)).toEqual(['ok']);
});

slowScenario('protects and promotes several mirrors separately, and rejects one that overlaps', async (scene) => {
  const { to, destination, start } = scene;
  const B = Buffer.from('b/');
  await Promise.all([mirrorOnce(scene), mirrorOnce(scene, B)]);
  for (const prefix of [ALL, Buffer.from('a/b/')]) expect(await start({ prefix }).ended).toContain('overlaps');
  await promote(destination, B);
  expect([await codeAt(to, 'n1', 'PUT /v1/kv/b/1'), ...(await putCodes(to))]).toEqual(['ok', 'read_only']);
  const inner = checkpointKey(Buffer.from('a/b/'));
  await destination.put(inner, '');
  const asInner = destination.txn().ifRevision(inner, (await destination.get(inner))!.revision);
  await expect(asInner.put(inner, '').put('a/b/k', 'v').commit()).rejects.toMatchObject(READ_ONLY);
});

slowScenario('can be given up after its checkpoint was deleted', async (scene) => {
  await mirrorOnce(scene);
  await scene.destination.deletePrefix('.quorate/');
  expect(await statusesOf(scene)).toMatchObject([{ consistent: false, read_only: true }]);
  await promote(scene.destination, ALL);
  expect(await putCodes(scene.to)).toEqual(['ok']);
});

slowScenario('does not protect a destination that it rejects', async ({ to, from, source, destination, start }) => {
  await destination.put('own', 'v');
  expect(await start().ended).toContain('already has keys');
  expect(await start({ destination: source }).ended).toContain('the same cluster');
  expect([await putCodes(to), await putCodes(from)]).toEqual([['ok'], ['ok']]);
});

slowScenario('lets a standby be the source of another mirror', async (scene) => {
  const { source, destination, start } = scene;
  await source.put('a/k', 'v');
  await mirrorOnce(scene);
  await source.delete('a/k');
  expect(await start({ source: destination, destination: source, once: true }).ended).toBeUndefined();
  expect(await contentsOf(source)).toEqual([expect.stringMatching(/^a\/k=v/)]);
});

slowScenario(
  'warns at level 5, and removes the earlier stray writes once the destination is upgraded',
  async (scene) => {
    const { to, source, destination, start, until, warnings, expectEqual } = scene;
    await putAll(source, ['changed', 'deleted']);
    const { mirror } = start();
    await expectEqual(mirror);
    await destination.txn().put('changed', 'stray').delete('deleted').put('added', 'stray').commit();
    expect(await statusesOf(scene)).toMatchObject([{ read_only: false }]);
    expect(warnings).toEqual([expect.stringContaining('clients can write')]);
    for (const node of NODES) {
      to.kill(node);
      to.machine(node).supportedLevel = LEVEL_6;
      await to.boot(node);
      await scene.sleep(3_000);
    }
    await destination.admin.finalizeUpgrade();
    await until(() => warnings.some((text) => text.includes('may have written')));
    await expectEqual(mirror);
    expect(await putCodes(to)).toEqual(['read_only']);
  },
  { level: LEVEL_5 },
);

slowScenario(
  'promotes a destination at level 5',
  async (scene) => {
    await mirrorOnce(scene);
    await promote(scene.destination, ALL);
    expect(await statusesOf(scene)).toMatchObject([{ state: 'promoted' }]);
  },
  { level: LEVEL_5 },
);

it('works with a token for only the prefix and its checkpoint', { tags: ['slow'] }, async () => {
  const { from, to, source, start } = await createScene(undefined, { auth: authSettings(10_000) });
  async function play(): Promise<void> {
    const { admin } = new TappedClient(to, { token: ROOT_TOKEN }).client;
    const grants = ['a/', '.quorate/mirror/a/'].map((prefix) => ({ prefix, access: 'readwrite' as const }));
    await admin.request('PUT /v1/admin/roles/{name}', { name: 'mirror', grants });
    const { token } = await admin.request('POST /v1/admin/tokens', { name: 'mirror', roles: ['mirror'] });
    const destination = new TappedClient(to, { token }).client;
    await source.put('a/k', 'v');
    expect(await start({ destination, prefix: A, once: true }).ended).toBeUndefined();
    await expect(destination.delete('a/k')).rejects.toMatchObject(READ_ONLY);
    await promote(destination, A);
    expect(await destination.delete('a/k')).toBeTruthy();
    const root = new TappedClient(to, { token: ROOT_TOKEN }).client;
    await root.put(A, 'v');
    await promote(destination, A);
    expect(await root.delete(A)).toBeTruthy();
    expect(await start({ destination: root, once: true }).ended).toBeUndefined();
    await expect(promote(destination, A)).rejects.toThrow('stay read-only');
  }
  await from.settle(play(), 120_000);
});

it('lets no token change or see a protection without access to the prefix and its checkpoint', async () => {
  const { cluster, call, asRoot, issue } = await secureCluster();
  const line = 'PUT /v1/read-only-prefixes';
  const { epoch } = (await asRoot(line, { prefix: btoa('a/'), read_only: true, if_epoch: 0 })).json();
  expect(cluster.audited).toContainEqual(
    expect.objectContaining({ input: expect.objectContaining({ read_only: true }) }),
  );
  const rights = { app: ['a/', 'b/'], state: ['.quorate/mirror/'], part: ['a/x', 'b/x', '.quorate/mirror/'] };
  for (const [name, prefixes] of Object.entries(rights)) {
    const { token } = await issue(
      name,
      prefixes.map((prefix) => ({ prefix, access: 'readwrite' })),
    );
    for (const [prefix, isReadOnly] of [
      ['a/', false],
      ['b/', true],
    ] as const) {
      const body = { prefix: btoa(prefix), read_only: isReadOnly, if_epoch: epoch };
      expect((await call(token, line, { body })).status, `${name} ${prefix}`).toBe(403);
    }
    expect((await call(token, 'GET /v1/read-only-prefixes')).json().prefixes).toHaveLength(name === 'app' ? 0 : 1);
  }
});
