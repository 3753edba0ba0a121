/** Backs up, verifies and restores with the built program, from an open cluster into a secure one of another shape. */
import { cpSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.js';
import { openTarget } from '../../src/kv/tools/backup/archive/open-target.js';
import { runCli } from '../kv/cli/run-cli.js';
import { keyRecords, writeBackup } from '../kv/tools/backup/sample-backup.js';
import { LocalCluster } from './support/local-cluster.js';
import { hasSeaweed, startSeaweed } from './support/seaweed.js';

let source: LocalCluster;
let destination: LocalCluster;
let backup: string;
let key: string[];
let appToken: string;

const run = (cluster: LocalCluster, args: string[], env = {}) =>
  runCli(args, { env: { ...(cluster.environment as Record<string, string>), ...env } });

async function succeed(...call: Parameters<typeof run>): Promise<string> {
  const { exit, out, err } = await run(...call);
  expect(exit, err).toBe(0);
  return out;
}

const failure = (text: string) => ({ exit: 1, err: expect.stringMatching(`^quorate: .*${text}.*\n$`) });
const contentsOf = async (cluster: LocalCluster) =>
  (await succeed(cluster, ['export'])).replaceAll(/"revision":"\d+"/g, '');

function keyFlags(name: string): string[] {
  writeFileSync(join(source.dir, name), name.repeat(32));
  return ['--key-file', join(source.dir, name)];
}

beforeAll(async () => {
  source = await LocalCluster.start({ nodes: 2, shards: 2, replicas: 2 });
  destination = await LocalCluster.start({ nodes: 3, shards: 3, secure: true });
  const client = new QuorateClient({ endpoints: source.endpoints });
  await Promise.all(Array.from({ length: 500 }, (_, i) => client.put(`users/${i}`, `user ${i}`)));
  await client.put(Buffer.of(0xff), Buffer.alloc(1024 * 1024, 0xfe), { contentType: 'image/x-test' });
  await client.putRole('app', [{ prefix: 'users/', access: 'readwrite' }]);
  appToken = (await client.createToken({ name: 'app', roles: ['app'] })).token;
  client.close();
  backup = join(source.dir, 'backup');
  key = keyFlags('right');
  await succeed(source, ['backup', 'create', backup, ...key]);
});
afterAll(() => Promise.all([source?.close(), destination?.close()]));

function flipBit(file: string): void {
  const bytes = readFileSync(file);
  bytes[50]! ^= 1;
  writeFileSync(file, bytes);
}

it('changes nothing for a truncated, corrupt or missing file, or a wrong key', async () => {
  const damages = { truncated: (file: string) => truncateSync(file, 50), corrupt: flipBit, missing: rmSync };
  const lastDataFile = readdirSync(backup).sort().at(-2)!;
  for (const [problem, damage] of Object.entries(damages)) {
    const copy = join(source.dir, problem);
    cpSync(backup, copy, { recursive: true });
    damage(join(copy, lastDataFile));
    for (const command of [['backup', 'verify'], ['restore'], ['restore', '--prefix', 'users/']]) {
      expect(await run(destination, [...command, copy, ...key])).toMatchObject(
        failure(`${lastDataFile} is ${problem}`),
      );
    }
  }
  expect(await run(destination, ['restore', backup, ...keyFlags('wrong')])).toMatchObject(failure('wrong key'));
  expect(await run(destination, ['restore', '--abort'])).toMatchObject(failure('no restore is in progress'));
  expect(await contentsOf(destination)).toBe('');
});

it('changes nothing in a cluster that has keys', async () => {
  await succeed(destination, ['put', 'mine', '1']);
  const before = await succeed(destination, ['export']);
  expect(await run(destination, ['restore', backup, ...key])).toMatchObject(failure('not empty: it has 1 key'));
  expect(await succeed(destination, ['export'])).toBe(before);
  expect(await succeed(destination, ['roles', 'list'])).not.toContain('users/');
  await succeed(destination, ['del', 'mine']);
});

it('shows an abandoned restore in the status, and aborts it', async () => {
  const client = new QuorateClient({ endpoints: destination.endpoints, ...destination.access });
  onTestFinished(() => client.close());
  await client.request('PUT /v1/admin/restore', {
    after: null,
    backup: '0'.repeat(16),
    keys: 1,
    revision: 1,
    clock_ms: 1,
  });
  await expect.poll(() => run(destination, ['status']), { timeout: 30_000 }).toMatchObject(failure('restore --abort'));
  expect(await succeed(destination, ['restore', '--abort'])).toContain('the cluster is open');
});

it("restores keys, roles and tokens, and keeps the destination's id and admin token", async () => {
  const { cluster_id: id } = await destination.map();
  const listing = /restored 501 keys.*\napp +readwrite +users\/ +added\n.* app +app .* added\n/s;
  expect(await succeed(destination, ['restore', backup, ...key])).toMatch(listing);
  expect(await contentsOf(destination)).toBe(await contentsOf(source));
  expect((await destination.map()).cluster_id).toBe(id);
  expect(await succeed(destination, ['get', 'users/7'], { QUORATE_TOKEN: appToken })).toContain('user 7');
  expect(await succeed(destination, ['verify', '--watch'])).toContain('clean');
});

it("undoes a mistaken delete with the application's token", async () => {
  await succeed(destination, ['del', '--prefix', 'users/1']);
  const args = ['restore', backup, ...key, '--prefix', 'users/', '--keep-existing'];
  expect(await succeed(destination, args, { QUORATE_TOKEN: appToken })).toMatch(/restored 111 keys.*kept 389/);
  expect(await contentsOf(destination)).toBe(await contentsOf(source));
});

it('does not revive a revoked token, and adds no role with --no-access', async () => {
  const { tokens } = JSON.parse(await succeed(source, ['backup', 'verify', backup, ...key, '-o', 'json'])).access;
  const client = new QuorateClient({ endpoints: destination.endpoints, ...destination.access });
  onTestFinished(() => client.close());
  await client.revokeToken(tokens[0].id);
  await client.deleteRole('app');
  async function restore(...flags: string[]) {
    await Promise.all([client.deletePrefix('users/'), client.delete(Buffer.of(0xff))]);
    return JSON.parse(await succeed(destination, ['restore', backup, ...key, ...flags, '-o', 'json']));
  }
  expect(await restore('--no-access')).toMatchObject({ keys: 501, access: null });
  expect(await client.exportAccess()).toEqual({ roles: [], tokens: [] });
  expect((await restore()).access.tokens).toEqual([{ ...tokens[0], outcome: 'revoked' }]);
  expect(await run(destination, ['get', 'users/7'], { QUORATE_TOKEN: appToken })).toMatchObject(failure('revoked'));
});

it('keeps a backup in S3-compatible storage', async ({ skip }) => {
  skip(!hasSeaweed(), 'needs weed (SeaweedFS)');
  const env = await startSeaweed('backups');
  const url = 's3://backups/a b/monday';
  const verify = (target: string, more = {}) => run(source, ['backup', 'verify', target], { ...env, ...more });
  expect(await verify(url)).toMatchObject(failure('manifest.json is missing'));
  await succeed(source, ['backup', 'create', url], env);
  expect((await verify(`${url}/`)).out).toContain('intact: 501 keys');
  const { backups } = JSON.parse(await succeed(source, ['backup', 'list', 's3://backups', '-o', 'json'], env));
  expect(backups).toMatchObject([{ location: url, state: 'complete', keys: 501 }]);
  expect(await verify('s3://backups/a b/')).toMatchObject(failure(`run: quorate backup verify '${url}'`));
  expect(await verify(url, { AWS_SECRET_ACCESS_KEY: 'wrong' })).toMatchObject(failure('signature'));
  expect(await verify('s3://elsewhere')).toMatchObject(failure('bucket does not exist'));
  expect(await succeed(source, ['restore', url, '--prefix', ''], env)).toContain('restored 501 keys');
});

it('restores many full-size pages, which survive a crash of every node', async () => {
  const cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
  onTestFinished(() => cluster.close());
  const large = join(cluster.dir, 'large');
  await writeBackup(await openTarget(large), keyRecords(100_000));
  await succeed(cluster, ['restore', large]);
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  for (const node of cluster.nodes) cluster.startNode(node);
  await cluster.whenHealthy();
  expect(await succeed(cluster, ['verify', '--watch'])).toContain('clean');
  expect((await cluster.whenHealthy()).shards.reduce((sum, { keys }) => sum + keys!, 0)).toBe(100_000);
});
