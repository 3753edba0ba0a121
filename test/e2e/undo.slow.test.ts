/** Finds and undoes mistakes with the built program, and checks that a restore revives no lock or token. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { jsonOf, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { startFollower } from './support/follower.ts';
import type { LocalClusterOptions } from './support/local-cluster.ts';
import { clusterForTest, failure, outputOf, runOn } from './support/test-cluster.ts';

const RUNBOOK = readFileSync(new URL('../../docs/runbooks/mistaken-delete.md', import.meta.url), 'utf8');

const numbered = (prefix: string, from: number, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${from + i}`);
const namesOf = (list: { key: string }[]): string[] => list.map(({ key }) => key).sort();

async function start(options: LocalClusterOptions = { nodes: 2, shards: 2 }) {
  const cluster = await clusterForTest(options);
  const target = join(cluster.dir, 'backups');
  function follow() {
    const follower = startFollower(target, cluster.environment, '--interval', '1s');
    onTestFinished(async () => void (await follower.stop()));
    return follower;
  }
  return { cluster, client: cluster.connect({ timeoutMs: 60_000 }), target, follow };
}

it("undoes a deployment with the runbook's commands while other keys are written, and changes 90 keys", async () => {
  const { cluster, client, target, follow } = await start({ nodes: 3, shards: 3 });
  async function state() {
    const items = new Map<string, { value: string; revision: string }>();
    for await (const { key, value, revision } of client.list({ prefix: 'cfg/', pageSize: 1_000 }))
      items.set(String(key), { value: String(value), revision });
    return items;
  }
  const all = numbered('cfg/', 0, 1_000);
  await client.batch(all.map((key) => ({ op: 'put', key, value: `good ${key}` })));
  const follower = follow();
  let [orders, isWriting] = [0, true];
  const writer = (async () => {
    for (; isWriting; await sleep(20)) await client.put(`orders/${orders++}`, 'paid');
  })();
  const stopWriter = () => {
    isWriting = false;
    return writer;
  };
  onTestFinished(stopWriter);
  await follower.next();
  const [changed, missing, added] = [numbered('cfg/', 10, 40), numbered('cfg/', 500, 25), numbered('cfg/', 1_000, 25)];
  await client.batch([...changed, ...added].map((key) => ({ op: 'put', key, value: 'bad' })));
  await client.batch(missing.map((key) => ({ op: 'delete', key })));
  await follower.next();
  const damaged = await state();

  const [log, values, preview, undo, undoKey] = [...RUNBOOK.matchAll(/^ +quorate (.*)$/gm)].map((match) => match[1]!);
  let time = '';
  const run = (line = '') =>
    outputOf(
      cluster,
      line
        .replace('/var/backups/quorate', target)
        .replace(/--at \S+/, `--at ${time}`)
        .split(' '),
    );
  const rows = (await run(log))
    .trim()
    .split('\n')
    .slice(1)
    .map((row) => row.split(/ +/));
  expect([2, 3].map((column) => rows.reduce((sum, row) => sum + Number(row[column]), 0))).toEqual([65, 25]);
  time = rows[0]![1]!;
  expect(await run(values)).toMatch(/^POINT.*\n.* {2}good cfg\/42\n.* {2}bad\n$/);
  expect(await run(preview)).toContain(`would restore 65 keys as of ${time}, delete 25 keys; 935 keys did not differ`);
  const listed = JSON.parse(await run(`${preview} --json`));
  expect([listed.missing, listed.changed, listed.added, listed.skipped].map(namesOf)).toEqual([
    missing,
    changed,
    added,
    [],
  ]);
  expect(parse(await run(`${preview} -o yaml`))).toEqual(listed);
  expect(await state()).toEqual(damaged);

  await run(undo);
  expect(await run(undoKey)).toContain('restored 0 keys');
  expect(await run(preview)).toBe(`would restore 0 keys as of ${time}, delete 0 keys; 1000 keys did not differ\n`);
  const repaired = await state();
  expect([...repaired].map(([key, { value }]) => [key, value])).toEqual(
    all.toSorted().map((key) => [key, `good ${key}`]),
  );
  expect([...all, ...added].filter((key) => damaged.get(key)?.revision !== repaired.get(key)?.revision)).toHaveLength(
    90,
  );
  await stopWriter();
  expect(await client.count({ prefix: 'orders/' })).toBe(orders);
});

it('shows an overwrite in a dry run, and restores one key without its longer neighbour', async () => {
  const { cluster, client, target } = await start();
  const putBoth = (value: string) => Promise.all(['cfg/42', 'cfg/420'].map((key) => client.put(key, value)));
  const restore = (...flags: string[]) => runOn(cluster, ['restore', target, ...flags]);
  await putBoth('old');
  await outputOf(cluster, ['backup', 'create', target]);
  expect((await restore('--prefix', 'cfg/', '--dry-run')).out).not.toContain('cfg/42');
  await putBoth('new');
  expect((await restore('--prefix', 'cfg/', '--dry-run')).out).toContain('changed: 2 keys\n  cfg/42\n  cfg/420\n');
  await restore('--key', 'cfg/42', '--exact');
  expect([await client.get('cfg/42'), await client.get('cfg/420')].map((each) => String(each?.value))).toEqual([
    'old',
    'new',
  ]);

  await client.put('cfg/4', 'added');
  expect(await restore('--key', 'cfg/4')).toMatchObject(failure('no such key.*--exact deletes'));
  expect((await restore('--key', 'cfg/4', '--exact')).out).toContain('deleted 1 key');
  expect(await restore('--prefix', 'cgf/')).toMatchObject(failure('no key with this prefix'));
  for (const flags of ['--exact', '--key=a --prefix=a', '--prefix=a --exact --keep-existing'])
    expect(await restore(...flags.split(' '))).toMatchObject({ exit: 2 });
  expect(await runOn(cluster, ['backup', 'log', target, '--key', 'a'])).toMatchObject(failure('is a single backup'));
});

it('keeps the writes since its first run when a restore is repeated, unless told otherwise', async () => {
  const cluster = await clusterForTest({ nodes: 2 });
  const client = cluster.connect();
  const target = temporaryDirectory();
  const keys = ['cfg/changed', 'cfg/missing', 'cfg/same'];
  const values = () => Promise.all([...keys, 'cfg/new'].map(async (key) => (await client.get(key))?.value.toString()));
  for (const key of keys) await client.put(key, 'saved');
  await outputOf(cluster, ['backup', 'create', target]);
  await Promise.all([client.put('cfg/changed', 'mistake'), client.delete('cfg/missing')]);
  // The home is unusable, as for a service account.
  const env = { XDG_STATE_HOME: join(target, 'manifest.json'), TMPDIR: temporaryDirectory() };
  const restore = (...flags: string[]) =>
    runOn(cluster, ['restore', target, '--prefix', 'cfg/', '--exact', ...flags], env);
  await restore();
  await Promise.all([client.put('cfg/changed', 'later'), client.put('cfg/new', 'later')]);
  await Promise.all([client.delete('cfg/missing'), client.delete('cfg/same')]);
  for (const flags of [['--dry-run', '--again'], []]) await restore(...flags);
  expect(await restore()).toMatchObject({
    exit: 0,
    out: expect.stringContaining('skipped 4 keys that changed meanwhile'),
    err: expect.stringContaining('unless you pass --again'),
  });
  expect(await values()).toEqual(['later', undefined, undefined, 'later']);
  await restore('--again');
  expect(await values()).toEqual(['saved', 'saved', 'saved', undefined]);
});

it('names the counter that --keep-existing keeps after a FLUSHDB, and restores every Redis type', async () => {
  const { cluster, target, follow } = await start({ nodes: 2, shards: 2, redis: true });
  const redis = new Redis(cluster.nodes[0]!.redis!);
  onTestFinished(() => redis.disconnect());
  await redis
    .multi()
    .set('invoice', 5_000)
    .hset('h', 'a', 1)
    .sadd('s', 'x')
    .rpush('l', 'a', 'b')
    .zadd('z', 1, 'm')
    .exec();
  await redis.expire('h', 3_600);
  const read = () => redis.multi().get('invoice').hgetall('h').smembers('s').lrange('l', 0, -1).zscore('z', 'm').exec();
  const before = await read();
  const follower = follow();
  const restore = ['restore', target, '--at', (await follower.next()).created];
  await redis.flushdb();
  await redis.incr('invoice');
  await follower.next();

  expect(await outputOf(cluster, [...restore, '--prefix', 'redis/0/', '--keep-existing'])).toContain(
    'kept because of --keep-existing: 1 key\n  redis/0/invoice\n',
  );
  const { points } = JSON.parse(
    await outputOf(cluster, ['backup', 'log', target, '--key', 'redis/0/invoice', '--json']),
  );
  expect([points[0].value, points.at(-1).value]).toEqual(['5000', '1']);
  await outputOf(cluster, [...restore, '--key', 'redis/0/invoice']);
  expect(await read()).toEqual(before);
  expect(await redis.ttl('h')).toBeGreaterThan(3_000);
  expect(await outputOf(cluster, [...restore, '--prefix', 'redis/0/'])).toContain('5 keys did not differ');
});

it('tells the former and the later holder of a lock that their leases have ended', async () => {
  const { cluster, client, target, follow } = await start();
  const send = ({ endpoints }: typeof cluster, method: string, path: string) =>
    rawRequest(endpoints[0]!, path, { method });
  const acquire = async (on: typeof cluster, lease: string) =>
    BigInt(jsonOf<{ token: string }>(await send(on, 'POST', `/v1/locks/job?lease=${lease}`)).token);
  const [former, later] = [await client.grantLease({ ttl: '1h' }), await client.grantLease({ ttl: '1h' })];
  await acquire(cluster, former.id);
  await send(cluster, 'POST', `/v1/locks/job?lease=${later.id}&keep_place=true`);
  await client.put('service', 'up', { lease: former });
  await client.put('plain', 'v');
  await client.election('leader').campaign('old');
  const { created } = await follow().next();
  await send(cluster, 'DELETE', `/v1/locks/job?lease=${former.id}`);
  const laterToken = await acquire(cluster, later.id);

  const restored = await clusterForTest({ nodes: 2, shards: 3 });
  const out = await outputOf(restored, ['restore', target, '--at', created]);
  for (const { id } of [former, later])
    expect((await send(restored, 'POST', `/v1/leases/${id}/renew`)).status).toBe(404);
  expect(out).toMatch(
    /^restored 1 key .*\nleft out 3 leases with 3 keys and locks.*\n {2}job\n {2}leader\n {2}service\n$/,
  );
  const next = restored.connect({ timeoutMs: 60_000 });
  expect([await next.get('service'), await next.election('leader').leader()]).toEqual([null, null]);
  expect(await acquire(restored, (await next.grantLease({ ttl: '1h' })).id)).toBeGreaterThan(laterToken);

  await outputOf(cluster, ['restore', target, '--at', created, '--prefix', '', '--exact']);
  expect(await client.inspectLock('job')).toMatchObject({ token: laterToken });
});

it('restores no token or grant that a newer point shows to be withdrawn', async () => {
  const { client, target, follow } = await start();
  await client.put('a/1', 'v');
  await client.admin.putRole('app', [{ prefix: '', access: 'readwrite' }]);
  const create = (name: string) => client.admin.createToken({ name, roles: ['app'] });
  const [leaked, valid] = [await create('leaked'), await create('valid')];
  const follower = follow();
  const { created } = await follower.next();
  await client.admin.revokeToken(leaked.id);
  await create('rotated');
  await client.admin.putRole('app', [{ prefix: 'a/', access: 'read' }]);
  await follower.next();
  await follower.next();

  const restored = await clusterForTest({ nodes: 2, secure: true });
  const { out, err } = await runOn(restored, ['restore', target, '--at', created]);
  await expect(restored.connect({ token: leaked.token }).get('a/1')).rejects.toMatchObject({ status: 401 });
  const app = restored.connect({ token: valid.token });
  expect(await app.get('a/1')).not.toBeNull();
  await expect(app.put('a/1', 'x')).rejects.toMatchObject({ status: 403 });
  expect(out).toMatch(/leaked .*skipped: revoked/);
  expect(err).toMatch(/the role app lost rights.*\n.*the token rotated .* is not restored/);
  const base = join(target, 'bases', readdirSync(join(target, 'bases'))[0]!);
  expect(await outputOf(restored, ['restore', `${base}/`, '--dry-run'])).toMatch(/leaked .*skipped: revoked/);
});
