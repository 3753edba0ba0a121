/** Undoes a mistaken delete from an encrypted backup, through a load balancer. */
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { balancerForTest } from './support/balancer.ts';
import { startFollower } from './support/follower.ts';
import { keysNamed } from './support/keys.ts';
import { clusterForTest, failure, outputOf, runOn } from './support/test-cluster.ts';

it('brings back a prefix as it was just before its deletion', async () => {
  const cluster = await clusterForTest({ nodes: 3, shards: 3 });
  const client = cluster.connect({ timeoutMs: 60_000 });
  const env = { ...cluster.environment, QUORATE_ENDPOINTS: (await balancerForTest(cluster, 0)).http };
  const [target, keyFile] = [join(cluster.dir, 'backups/prod'), join(cluster.dir, 'key')];
  writeFileSync(keyFile, '0123456789abcdef'.repeat(4), { mode: 0o600 });
  const args = (command: string, ...flags: string[]) => [
    ...command.split(' '),
    target,
    '--key-file',
    keyFile,
    ...flags,
  ];
  const follower = startFollower(target, env, '--interval', '1s', '--key-file', keyFile);
  onTestFinished(async () => void (await follower.stop()));
  await follower.next();
  await client.batch(keysNamed('users/', 2_000).map((key) => ({ op: 'put', key, value: key })));
  await client.put('users/large', 'v'.repeat(100_000));
  const { created } = await follower.next();
  await outputOf(cluster, ['del', '--prefix', 'users/']);
  await client.put('users/large', 'newer');
  await follower.next();

  expect(await outputOf(cluster, ['status'])).toMatch(/^last restore point \S+ ago/m);
  const { body } = await rawRequest((await cluster.leaderOf('controller')).http, '/metrics');
  expect(String(body)).toMatch(/^quorate_restore_point_age_seconds\S* (?!0$)[\d.]+$/m);
  const undo = args('restore', '--at', created, '--prefix', 'users/');
  expect(await outputOf(cluster, [...undo, '--dry-run'], env)).toMatch(
    /missing: 2000 keys\n.*and 1900 more.*changed: 1 key\n {2}users\/large\n$/s,
  );
  expect(await outputOf(cluster, [...undo, '--keep-existing'], env)).toContain(
    `restored 2000 keys as of ${created}, kept 1 existing key\nmissing before this restore: 2000 keys\n`,
  );
  expect(await follower.stop('SIGTERM')).toBe(0);

  const span = `${follower.points[0]!.created} to ${follower.points.at(-1)!.created}`;
  expect(await outputOf(cluster, ['backup', 'list', target])).toContain(`restorable  ${span}`);
  expect(await runOn(cluster, ['restore', dirname(target)])).toMatchObject(failure(`run: quorate restore ${target} `));
  expect(await outputOf(cluster, args('backup verify'))).toContain('is intact');
  expect(await runOn(cluster, args('restore', '--at', '2h'))).toMatchObject(failure(`nearest restorable: ${span}`));
  expect(await runOn(cluster, args('backup create'))).toMatchObject(failure('holds restore points'));
  expect(await runOn(cluster, args('restore', '--at', '2027-02-30T00:00:00Z'))).toMatchObject({ exit: 2 });
});
