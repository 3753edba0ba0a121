/** What protects an operator from a wrong argument: confirmations, the origin of a backup, and the cluster's limits. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { runInProcess } from '../kv/cli/fake-node.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { LocalCluster } from './support/local-cluster.ts';
import { failure, followerForTest, outputOf, runOn } from './support/test-cluster.ts';

const SHAPE = { nodes: 2, shards: 1, replicas: 2 };
const LARGE = Buffer.alloc(1024 * 1024 + 1, 'x');
const TOO_LARGE = '"big/z" has 1048577 bytes, but the cluster\'s limits.value_bytes is 1048576';

/** `first` accepts larger values than `second`. */
let first: LocalCluster;
let second: LocalCluster;
let a: QuorateClient;
let b: QuorateClient;
let paths = 0;

const newPath = (): string => join(first.dir, `file-${++paths}`);
const fill = (client: QuorateClient, prefix: string, keys: number, value = 'v') =>
  Promise.all(Array.from({ length: keys }, (_, i) => client.put(`${prefix}${i}`, value)));

async function backUp(cluster: LocalCluster): Promise<string> {
  const path = newPath();
  await outputOf(cluster, ['backup', 'create', path]);
  return path;
}

async function clear(...clients: QuorateClient[]): Promise<void> {
  for (const client of clients) for await (const { key } of client.list({ keysOnly: true })) await client.delete(key);
}

const onTerminal = (cluster: LocalCluster, args: readonly string[], answer: string) =>
  runInProcess(args, { env: cluster.environment, stdin: `${answer}\n`, isTerminal: true });

/** Answers no, and expects that the cluster and the change were shown, and that no key has changed. */
async function expectQuestion(cluster: LocalCluster, args: readonly string[], change: string | RegExp): Promise<void> {
  const before = await outputOf(cluster, ['export']);
  const { exit, err } = await onTerminal(cluster, args, 'n');
  expect(err).toMatch(change);
  expect(err).toContain(`This changes cluster ${(await cluster.map()).cluster_id} (n1 at 127.0.0.1:`);
  expect([exit, err]).toEqual([1, expect.stringMatching(/not confirmed; nothing changed\n$/)]);
  expect(await outputOf(cluster, ['export'])).toBe(before);
}

beforeAll(async () => {
  first = await LocalCluster.start({ ...SHAPE, config: { limits: { value_bytes: '2MiB' } } });
  second = await LocalCluster.start({ ...SHAPE, secure: true });
  [a, b] = [first.connect(), second.connect()];
});
afterAll(() => Promise.all([first?.close(), second?.close()]));

describe('--exact', () => {
  it('rejects the backup of an unrelated cluster, unless it is meant', async () => {
    await Promise.all([fill(a, 'other/', 1), fill(b, 'p/', 20)]);
    const args = ['restore', await backUp(first), '--prefix', 'p/', '--exact'];
    for (const flags of [[], ['--yes']])
      expect(await runOn(second, [...args, ...flags])).toMatchObject(failure('--from-other-cluster'));
    expect(await runOn(second, [...args, '--dry-run'])).toMatchObject({
      exit: 0,
      err: expect.stringContaining('--from-other-cluster'),
    });
    expect(await b.count({ prefix: 'p/' })).toBe(20);
    expect(await outputOf(second, [...args, '--from-other-cluster'])).toContain('deleted 20 keys');
  });

  it("accepts any backup of an ancestor, also with an application's token", async () => {
    await clear(a, b);
    await fill(a, 'p/', 2);
    const [restored, later] = [await backUp(first), await backUp(first)];
    await outputOf(second, ['restore', restored]);
    await b.put('p/added', 'v');
    await b.admin.putRole('app', [{ prefix: 'p/', access: 'readwrite' }]);
    const env = { QUORATE_TOKEN: (await b.admin.createToken({ name: 'app', roles: ['app'] })).token };
    const args = ['restore', later, '--prefix', 'p/', '--exact'];
    expect(
      await runInProcess(args, { env: { ...second.environment, ...env }, stdin: 'y\n', isTerminal: true }),
    ).toMatchObject({
      exit: 0,
      out: expect.stringContaining('deleted 1 key'),
    });
  });
});

describe('a value above the limit', () => {
  it('fails every kind of restore before it changes anything', async () => {
    await clear(a, b);
    await fill(a, 'big/', 50);
    const points = newPath();
    const follower = followerForTest(points, first.environment, '--interval', '1s');
    const { created: before } = await follower.next();
    await a.put('big/z', LARGE);
    const { created: after } = await follower.next();
    const single = await backUp(first);
    for (const backup of [[single], [points, '--at', after]]) {
      for (const flags of [[], ['--dry-run'], ['--prefix', 'big/'], ['--key', 'big/z']]) {
        const { exit, err } = await runOn(second, ['restore', ...backup, ...flags]);
        expect([exit, err]).toEqual([1, expect.stringContaining(TOO_LARGE)]);
      }
    }
    expect(await b.count()).toBe(0);
    expect(await outputOf(second, ['restore', points, '--at', before])).toContain('restored 50 keys');
    expect(await outputOf(second, ['restore', single, '--prefix', 'big/1'])).toContain('11 keys did not differ');
  });

  it('fails the import of a file before it changes anything, and is named in a pipe', async () => {
    await clear(b);
    const [file, lines] = [newPath(), await outputOf(first, ['export', 'big/'])];
    writeFileSync(file, lines);
    expect(await runOn(second, ['import', file])).toMatchObject(failure(`line 51: the value of ${TOO_LARGE}`));
    expect(await b.count()).toBe(0);
    expect(await runCli(['import'], { env: second.environment, stdin: lines })).toMatchObject(failure(TOO_LARGE));
  });
});

describe('on a terminal', () => {
  beforeAll(() => clear(a, b));

  it('del --prefix asks, unless it has --yes or nothing to delete', async () => {
    await Promise.all([fill(a, 'd/', 3), fill(a, 'e/', 2)]);
    await expectQuestion(first, ['del', '--prefix', 'd/'], 'delete 3 keys with the prefix "d/"');
    await expectQuestion(first, ['del', '--start', 'd/1', '--end', 'e/1'], 'delete 3 keys from "d/1" up to "e/1"');
    expect(await onTerminal(first, ['del', '--prefix', 'd/'], 'y')).toMatchObject({ out: 'deleted 3 keys\n' });
    expect(await onTerminal(first, ['del', '--prefix', 'd/'], 'n')).toMatchObject({ exit: 0, err: '' });
    expect(await onTerminal(first, ['del', '--prefix', ''], 'y')).toMatchObject({ exit: 2 });
    expect(await onTerminal(first, ['del', '--prefix', 'e/', '--yes'], 'n')).toMatchObject({ exit: 0, err: '' });
  });

  it('restore asks in all its forms', async () => {
    await fill(a, 'r/', 3);
    const backup = await backUp(first);
    await Promise.all([a.delete('r/0'), fill(a, 'new/', 4), a.put('r/1', 'w'), a.put('r/2', 'w')]);
    const amounts = 'create 1, overwrite 2 and delete 4 keys in the WHOLE cluster';
    await expectQuestion(first, ['restore', backup, '--prefix', '', '--exact'], amounts);
    await expectQuestion(second, ['restore', backup], `loaded 3 keys of cluster ${a.clusterId}`);
    const { restore } = await b.admin.request('GET /v1/admin/restore', {});
    const fields = { after: restore?.id ?? null, backup: '0'.repeat(16), keys: 7, revision: 1, clock_ms: 1 };
    await b.admin.request('PUT /v1/admin/restore', fields);
    expect((await onTerminal(second, ['restore', '--abort'], 'n')).err).toMatch(/of the 7 keys.*not confirmed/s);
    expect((await onTerminal(second, ['restore', '--abort'], 'y')).out).toContain('the cluster is open');
  });

  it('import, bench, lease revoke and roles delete ask', async () => {
    const file = newPath();
    writeFileSync(file, '{"key":"i","value":"v"}\n');
    await expectQuestion(first, ['import', file], `store 1 key from ${file}`);
    await expectQuestion(first, ['bench'], 'write 10000 keys');
    const lease = await a.grantLease({ ttl: '10m' });
    await a.put('leased', 'v', { lease });
    await expectQuestion(first, ['lease', 'revoke', lease.id], 'delete 1 key or lock');
    expect(await a.revokeLease(lease)).toBe(true);
    await b.admin.putRole('used', [{ prefix: 'u/', access: 'read' }]);
    await b.admin.createToken({ name: 'user', roles: ['used'] });
    await expectQuestion(second, ['roles', 'delete', 'used'], 'take it from 1 token');
  });

  it('a continuous backup asks about a shorter --keep and about a takeover', async () => {
    const points = newPath();
    const follower = followerForTest(points, first.environment, '--interval', '1s');
    await follower.next();
    await follower.stop();
    await expectQuestion(first, ['backup', 'create', points, '--follow', '--keep', '7m'], 'for 7m instead of 7d');
    await expectQuestion(second, ['backup', 'take-over', points], `take ${points} from cluster ${a.clusterId}`);
  });

  it('a mirror asks about a reset, about the source that follows it, and about a promotion', async () => {
    await fill(a, 'm/', 5);
    const mirror = (...args: string[]) =>
      onTerminal(second, ['mirror', ...args, '--to', first.endpoints[0]!, '--prefix', 'm/'], 'n');
    expect((await mirror('reset')).err).toMatch(/overwrite or delete 5 keys with the prefix "m\/".*not confirmed/s);
    expect(await mirror('reset', '--yes')).toMatchObject({ exit: 0 });
    expect((await mirror('--once')).err).toMatch(
      `replace 5 keys with the prefix "m/" by 0 keys from cluster ${b.clusterId}`,
    );
    expect((await mirror('promote')).err).toMatch(/The copy is not consistent.*not confirmed/s);
    expect(await a.count({ prefix: 'm/' })).toBe(5);
  });
});
