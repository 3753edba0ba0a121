/** Uses `quorate/embedded` as an application does: from the build, in a process that must exit by itself. */
import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** Runs a script and expects it to print nothing and to leave no files. */
async function run(body: string): Promise<void> {
  const TMPDIR = temporaryDirectory();
  const script = `
    import assert from 'node:assert/strict';
    import { Redis } from 'ioredis';
    import { QuorateClient, QuorateError } from 'quorate-client';
    import { startCluster } from 'quorate/embedded';
    ${body}`;
  const options = { cwd: join(import.meta.dirname, '../..'), env: { ...process.env, TMPDIR }, timeout: 80_000 };
  const output = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], options);
  expect(output).toEqual({ stdout: '', stderr: '' });
  expect(readdirSync(TMPDIR)).toEqual([]);
}

it('serves through a node restart and a reshard, and leaves no handle open', () =>
  run(`
    const cluster = await startCluster();
    const { client, endpoints } = cluster;
    await client.put('k', 'v');
    await cluster.stopNode('n1');
    await assert.rejects(fetch(endpoints[0] + '/livez'));
    await assert.rejects(client.put('k', 'w', { ifNoneMatch: '*' }), QuorateError);
    await cluster.startNode('n1');
    await cluster.reshard(3);
    await cluster.reshard(3);
    assert.equal((await client.admin.cluster()).shards.length, 3);
    assert.equal(await (await fetch(endpoints[0] + '/v1/kv/k')).text(), 'v');
    const redis = new Redis(cluster.redisUrls[0]);
    await redis.set('k', 'r');
    await redis.quit();
    assert.equal(await (await fetch(endpoints[1] + '/v1/kv/redis/0/k')).text(), 'r');
    await cluster.close();
    await new Promise(setImmediate);
    assert.deepEqual(process.getActiveResourcesInfo().filter((type) => /Timeout|TCP|Port/.test(type)), []);
  `));

it('runs independent clusters side by side and closes one during a restart', () =>
  run(`
    const [a, b] = await Promise.all([
      startCluster({ nodes: 2, shards: 1 }),
      startCluster({ settings: { 'limits.value_bytes': 4 } }),
    ]);
    // Outgoing connections can take the ports from 32768 on.
    for (const endpoint of [...a.endpoints, ...b.endpoints]) assert.ok(Number(new URL(endpoint).port) < 32768);
    await a.client.put('k', 'large');
    assert.equal(await b.client.get('k'), null);
    await assert.rejects(b.client.put('k', 'large'), { code: 'value_too_large' });
    await assert.rejects(a.stopNode('n3'), /the nodes are n1 to n2/);
    await Promise.all([a.stopNode('n1'), a.startNode('n1'), a.close(), a.close(), b.close()]);
    await assert.rejects(a.startNode('n1'), /closed/);
  `));

it('runs a secure cluster', () =>
  run(`
    const { client, endpoints, redisUrls, ca, token, close } = await startCluster({ nodes: 2, secure: true });
    await client.put('k', 'v');
    assert.ok(await new QuorateClient({ endpoints, ca, token }).get('k'));
    await assert.rejects(new QuorateClient({ endpoints, ca }).get('k'), { code: 'unauthenticated' });
    const redis = new Redis(redisUrls[1], { password: token, tls: { ca } });
    assert.equal(await redis.incr('n'), 1);
    await redis.quit();
    await close();
  `));

it('rejects invalid options', () =>
  run(`
    await assert.rejects(startCluster({ nodes: 1 }), /nodes: must be/);
    await assert.rejects(startCluster({ shards: 0 }), /shards: must be/);
    await assert.rejects(startCluster({ shard: 2 }), /shard: unknown option/);
    await assert.rejects(startCluster({ settings: { logs: 'x' } }), /logs: unknown setting/);
    await assert.rejects(startCluster({ settings: { data_dir: 'x' } }), /data_dir: cannot be set/);
  `));
