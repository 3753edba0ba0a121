/** Export, import and the mirror, between an open and a secure cluster of real processes. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.ts';
import { cleanEnvironment, runCli } from '../kv/cli/run-cli.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { freePorts } from './support/ports.ts';
import { PROGRAM } from './support/program.ts';

const primary = await LocalCluster.start({ nodes: 2 });
const standby = await LocalCluster.start({ nodes: 2, shards: 3, secure: true });
const source = new QuorateClient({ endpoints: primary.endpoints });
const destination = new QuorateClient({ endpoints: standby.endpoints, ...standby.access });
afterAll(() => Promise.all([source, destination, primary, standby].map((each) => each.close())));

const quorate = ({ environment }: LocalCluster, line: string, stdin = '') =>
  runCli(line.split(' '), { env: environment, stdin });
const toStandby = { QUORATE_TO_CA: standby.environment['QUORATE_CA'], QUORATE_TO_TOKEN: standby.access.token };

/** Returns the export without the numbers that differ between clusters. */
async function exported(cluster: LocalCluster): Promise<string> {
  const { exit, out, err } = await quorate(cluster, 'export');
  expect(exit, err).toBe(0);
  return out.replaceAll(/("revision":"|"version":|"expires_at":)\d+/g, '$1');
}

test('imports an export into another cluster', async () => {
  await source.put(Buffer.from('copy/\xff', 'latin1'), Buffer.of(0, 0xfe), { ttl: '1h', contentType: 'a/b' });
  await source.put('copy/text', 'two\nlines');
  expect((await quorate(standby, 'import', (await quorate(primary, 'export copy/')).out)).out).toBe(
    'imported 2 keys\n',
  );
  expect(await exported(standby)).toBe(await exported(primary));
  await destination.deletePrefix('copy/');
});

test('carries the time of expiry', async () => {
  const startMs = Date.now();
  const expiresAt = startMs + 3_600_000;
  // Converting between a time and a TTL is off by at most the duration of the requests, plus the error of cluster time.
  const expectNear = (actualMs: number, expectedMs: number) =>
    expect(Math.abs(actualMs - expectedMs)).toBeLessThan(Date.now() - startMs + 250);
  await source.put('dated', 'v', { expiresAt });
  const line = JSON.parse((await quorate(primary, 'export dated')).out);
  expectNear(line.expires_at, expiresAt);
  await quorate(standby, 'import', JSON.stringify({ ...line, expires_at: expiresAt - 600_000 }));
  expectNear((await destination.get('dated'))!.expiresInMs! + Date.now(), expiresAt - 600_000);
  await Promise.all([source, destination].map((client) => client.delete('dated')));
});

test('a key that has expired since the export does not return', async () => {
  await source.put('login', 'v', { ttl: '1h' });
  const line = JSON.parse((await quorate(primary, 'export login')).out);
  const late = JSON.stringify({ ...line, expires_at: line.expires_at - 3_660_000 });
  expect((await quorate(standby, 'import', late)).exit).toBe(0);
  expect(await destination.get('login')).toBeNull();
  await source.delete('login');
});

test.each([
  ['malformed', '{'],
  ['rejected', JSON.stringify({ key: 'large', value: 'x'.repeat(2 ** 20 + 1) })],
])('import names a %s line and stores the lines before it', async (key, line) => {
  const { exit, err } = await quorate(primary, 'import', `{"key":"${key}","value":""}\n${line}\n`);
  expect([exit, err]).toEqual([1, expect.stringMatching(/^quorate: line 2: .* \(1 key imported\)\n$/)]);
  expect(await source.get(key)).not.toBeNull();
});

test('a dry run names the etcd key whose value is too large', async () => {
  const kvs = [{ key: btoa('/large'), value: btoa('x'.repeat(2 ** 20 + 1)) }];
  const { exit, err } = await quorate(primary, 'import --format etcd --dry-run', JSON.stringify({ header: {}, kvs }));
  expect([exit, err]).toEqual([0, expect.stringContaining('entry 1 ("/large"): the value has 1048577 bytes')]);
});

test("mirror names the destination's flags if it rejects the token", async () => {
  const { exit, err } = await quorate(primary, `mirror --to ${standby.endpoints} --to-ca ${toStandby.QUORATE_TO_CA}`);
  expect([exit, err]).toEqual([1, expect.stringMatching(/^quorate: destination: .*--to-token-file/)]);
});

test('both clusters export the same after kills of the mirror and reshards', async () => {
  const metrics = `127.0.0.1:${await freePorts(1)}`;
  const start = () => {
    const args = [PROGRAM, 'mirror', `--to=${standby.endpoints}`, `--metrics-listen=${metrics}`];
    const child = spawn(process.execPath, args, { env: { ...primary.environment, ...toStandby }, stdio: 'ignore' });
    onTestFinished(() => void child.kill('SIGKILL'));
    return child;
  };
  let step = 0;
  const change = () =>
    source
      .txn()
      .put(`k/${++step % 2_000}`, `${step}`)
      .delete(`k/${(step + 700) % 2_000}`)
      .commit();
  const changeUntil = (what: string, condition: () => Promise<boolean>) =>
    until(what, 90_000, () => Promise.all(Array.from({ length: 10 }, change)).then(condition));
  const hasApplied = async () => /changes_total\S* [1-9]/.test(await (await fetch(`http://${metrics}/metrics`)).text());
  await Promise.all(Array.from({ length: 2_000 }, (_, i) => source.put(`k/${i}`, 'initial')));
  const plans = new Map([
    [source, await source.admin.reshard({ shards: 3 })],
    [destination, await destination.admin.reshard({ shards: 2 })],
  ]);
  for (let kills = 0; kills < 4; kills++) {
    const mirror = start();
    await changeUntil('the mirror to write', hasApplied);
    mirror.kill('SIGKILL');
    await once(mirror, 'exit');
  }
  const mirror = start();
  for (const [client, { id }] of plans) {
    await changeUntil(
      'the reshard',
      async () => (await client.admin.request('GET /v1/admin/reshard/{id}', { id })).state === 'done',
    );
  }
  const expected = await exported(primary);
  await expect.poll(() => exported(standby), { timeout: 60_000 }).toBe(expected);
  mirror.kill('SIGTERM');
  expect(await once(mirror, 'exit')).toEqual([0, null]);
});

test('the failover runbook promotes the standby and reverses the mirror', async () => {
  const runbook = readFileSync(new URL('../../docs/runbooks/mirror-failover.md', import.meta.url), 'utf8');
  const urls = { PRIMARY: `${primary.endpoints}`, STANDBY: `${standby.endpoints}` };
  const env = cleanEnvironment({ ...standby.environment, ...toStandby, ...urls });
  const [failOver, reverse] = runbook.split('## When the primary returns').map((part) => () => {
    const script = part
      .match(/^ *quorate .*/gm)!
      .join('\n')
      .replaceAll('quorate', `'${process.execPath}' '${PROGRAM}'`);
    return promisify(execFile)('sh', ['-ec', script], { env, cwd: primary.dir });
  });
  await source.put('last', 'write');
  expect((await failOver!()).stdout).toContain('promoted');
  expect(await exported(standby)).toBe(await exported(primary));
  await destination.txn().delete('last').put('after', 'failover').commit();
  await reverse!();
  expect(await exported(primary)).toBe(await exported(standby));
});
