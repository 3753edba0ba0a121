/** Backs up, verifies and restores with the built program, from an open cluster into a secure one of another shape. */
import { cpSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { LocalCluster } from './support/local-cluster.ts';
import { failure, outputOf, runOn } from './support/test-cluster.ts';

let source: LocalCluster;
let destination: LocalCluster;
let backup: string;
let key: string[];
let appToken: string;

const contentsOf = async (cluster: LocalCluster) =>
  (await outputOf(cluster, ['export'])).replaceAll(/"revision":"\d+"/g, '');

function keyFlags(name: string): string[] {
  writeFileSync(join(source.dir, name), name.repeat(32));
  return ['--key-file', join(source.dir, name)];
}

beforeAll(async () => {
  source = await LocalCluster.start({ nodes: 2, shards: 2, replicas: 2 });
  destination = await LocalCluster.start({ nodes: 3, shards: 3, secure: true });
  const client = source.connect({ timeoutMs: 60_000 });
  await Promise.all(Array.from({ length: 500 }, (_, i) => client.put(`users/${i}`, `user ${i}`)));
  await client.put(Buffer.of(0xff), Buffer.alloc(1024 * 1024, 0xfe), { contentType: 'image/x-test' });
  await client.admin.putRole('app', [{ prefix: 'users/', access: 'readwrite' }]);
  appToken = (await client.admin.createToken({ name: 'app', roles: ['app'] })).token;
  await client.admin.changeSettings({ rebuildAfter: '10m' });
  backup = join(source.dir, 'backup');
  key = keyFlags('right');
  await outputOf(source, ['backup', 'create', backup, ...key]);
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
      expect(await runOn(destination, [...command, copy, ...key])).toMatchObject(
        failure(`${lastDataFile} is ${problem}`),
      );
    }
  }
  expect(await runOn(destination, ['restore', backup, ...keyFlags('wrong')])).toMatchObject(failure('wrong key'));
  expect(await runOn(destination, ['restore', '--abort'])).toMatchObject(failure('no restore is in progress'));
  expect(await contentsOf(destination)).toBe('');
});

it('changes nothing in a cluster that has keys', async () => {
  await outputOf(destination, ['put', 'mine', '1']);
  const before = await outputOf(destination, ['export']);
  expect(await runOn(destination, ['restore', backup, ...key])).toMatchObject(failure('not empty: it has 1 key'));
  expect(await outputOf(destination, ['export'])).toBe(before);
  expect(await outputOf(destination, ['roles', 'list'])).not.toContain('users/');
  await outputOf(destination, ['del', 'mine']);
});

it('shows an abandoned restore in the status, and aborts it', async () => {
  const client = destination.connect();
  await client.admin.request('PUT /v1/admin/restore', {
    after: null,
    backup: '0'.repeat(16),
    keys: 1,
    revision: 1,
    clock_ms: 1,
  });
  await expect
    .poll(() => runOn(destination, ['status']), { timeout: 30_000 })
    .toMatchObject(failure('restore --abort'));
  expect(await outputOf(destination, ['restore', '--abort'])).toContain('the cluster is open');
});

it("restores keys, settings, roles and tokens, and keeps the destination's id and admin token", async () => {
  const { cluster_id: id } = await destination.map();
  expect(await outputOf(destination, ['restore', backup, ...key, '--dry-run'])).toContain('would restore 1 cluster');
  const listing =
    /restored 501 keys.*\n {2}rebuild_after from off to 10m\n.*\napp +readwrite +users\/ +added\n.* app +app .* added\n/s;
  expect(await outputOf(destination, ['restore', backup, ...key])).toMatch(listing);
  expect(await contentsOf(destination)).toBe(await contentsOf(source));
  expect((await destination.map()).cluster_id).toBe(id);
  expect(await outputOf(destination, ['settings'])).toMatch(/rebuild-after +10m/);
  expect(await outputOf(destination, ['get', 'users/7'], { QUORATE_TOKEN: appToken })).toContain('user 7');
  expect(await outputOf(destination, ['verify', '--watch'])).toContain('clean');
});

it("undoes a mistaken delete with the application's token", async () => {
  await outputOf(destination, ['del', '--prefix', 'users/1']);
  const args = ['restore', backup, ...key, '--prefix', 'users/', '--keep-existing'];
  expect(await outputOf(destination, args, { QUORATE_TOKEN: appToken })).toMatch(
    /restored 111 keys.*389 keys did not differ/,
  );
  expect(await contentsOf(destination)).toBe(await contentsOf(source));
});

it('does not revive a revoked token, and leaves out roles and settings on request', async () => {
  const { tokens } = JSON.parse(await outputOf(source, ['backup', 'verify', backup, ...key, '-o', 'json'])).access;
  const client = destination.connect();
  await client.admin.revokeToken(tokens[0].id);
  await client.admin.deleteRole('app');
  async function restore(...flags: string[]) {
    await Promise.all([client.deletePrefix('users/'), client.delete(Buffer.of(0xff))]);
    return JSON.parse(await outputOf(destination, ['restore', backup, ...key, ...flags, '-o', 'json']));
  }
  await client.admin.changeSettings({ rebuildAfter: '1h' });
  expect(await restore('--no-access', '--no-settings')).toMatchObject({ keys: 501, access: null, settings: null });
  expect(await client.admin.settings()).toMatchObject({ rebuild_after: '1h' });
  expect(await client.admin.exportAccess()).toEqual({ roles: [], tokens: [] });
  expect((await restore()).access.tokens).toEqual([{ ...tokens[0], outcome: 'revoked' }]);
  expect(await runOn(destination, ['get', 'users/7'], { QUORATE_TOKEN: appToken })).toMatchObject(failure('revoked'));
});
