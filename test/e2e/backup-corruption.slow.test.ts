/** One flipped bit in a chain of restore points. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { expect, it } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { until } from '../../src/kv/chaos/support/until.ts';
import { clusterForTest, followerForTest, outputOf, runOn } from './support/test-cluster.ts';

it.each([
  ['between two runs', /-changes-\d+\.gz$/],
  ['while the command runs', /-s\d-\d+\.gz$/],
])('is reported and healed %s', async (when, pattern) => {
  const cluster = await clusterForTest({ nodes: 2, shards: 2 });
  const [client, target] = [cluster.connect(), join(cluster.dir, 'backups')];
  const follow = () => followerForTest(target, cluster.environment, '--interval', '1s');
  await client.put('k0', 'v');
  let follower = follow();
  await follower.next();
  await client.put('k1', 'v');
  await follower.next();
  await follower.next();

  if (when === 'between two runs') await follower.stop();
  const file = join(
    target,
    readdirSync(target, { recursive: true, encoding: 'utf8' }).find((name) => pattern.test(name))!,
  );
  writeFileSync(
    file,
    readFileSync(file).map((byte, i) => (i === 20 ? byte ^ 1 : byte)),
  );
  if (when === 'between two runs') follower = follow();
  else await until('the report', 90_000, async () => follower.log().includes(basename(file)));
  const { created } = await follower.next();
  for (const key of ['k0', 'k1']) await client.delete(key);
  await outputOf(cluster, ['restore', target, '--at', created, '--prefix', 'k']);
  for (const key of ['k0', 'k1']) expect(await client.get(key)).not.toBeNull();

  expect(follower.log()).toContain(`${basename(file)} is corrupt`);
  expect(await outputOf(cluster, ['status'])).toMatch(/^backup corruption found .* is complete$/m);
  const { body } = await rawRequest((await cluster.leaderOf('controller')).http, '/metrics');
  expect(String(body)).toMatch(/^quorate_backup_corruption_timestamp_seconds\S* [1-9]/m);
  expect((await runOn(cluster, ['backup', 'list', target])).err).toContain('some restore points are corrupt');
  expect((await runOn(cluster, ['backup', 'verify', target])).err).toContain('the newest restore point is intact');
});
