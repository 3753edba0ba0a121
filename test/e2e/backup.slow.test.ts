/** Backs up real processes through a load balancer during transfers and a reshard, and restores the result. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { cleanEnvironment, runCli } from '../kv/cli/run-cli.ts';
import { keysNamed } from './support/keys.ts';
import type { LocalCluster } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';
import { untilMidway, waitForPlan } from './support/resharding.ts';
import { clusterForTest } from './support/test-cluster.ts';

const ACCOUNTS = keysNamed('account/', 23);
/** More than a page per shard. */
const COLD_KEYS = keysNamed('cold/', 32);
const COLD_VALUE = 'v'.repeat(200_000);
const WRITERS = 4;

/** Sends each request to the next node, once `before` has resolved. Returns the balancer's URL. */
async function balance({ endpoints }: LocalCluster, before: (path: string) => unknown): Promise<string> {
  let requests = 0;
  const server = createServer(async (req, res) => {
    await before(req.url!);
    const url = endpoints[requests++ % endpoints.length] + req.url!;
    const upstream = request(url, { method: req.method, headers: req.headers }, (response) =>
      response.pipe(res.writeHead(response.statusCode!, response.headers)),
    );
    req.pipe(upstream).on('error', () => res.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Each writer alternates between a transfer and the next key of its sequence. Nothing is retried. */
function startWriters({ endpoints }: LocalCluster) {
  const acknowledged = new Array<number>(WRITERS).fill(0);
  const failures: string[] = [];
  let running = true;
  const loops = acknowledged.map(async (_, writer) => {
    const send = async (method: string, path: string, body: string): Promise<void> => {
      const response = await fetch(endpoints[writer % endpoints.length] + path, { method, body });
      const text = await response.text();
      if (!response.ok) failures.push(text);
    };
    for (let i = 0; running; acknowledged[writer] = ++i) {
      const change = (at: number, by: number) => ({ op: 'incr', key: ACCOUNTS[at % ACCOUNTS.length], by });
      await send('POST', '/v1/txn', JSON.stringify({ success: [change(i, -i), change(i + writer + 1, i)] }));
      await send('PUT', `/v1/kv/writer${writer}/${i}`, String(i));
      // Saturated nodes would throttle the reshard to a crawl.
      await setTimeout(20);
    }
  });
  const stop = async (): Promise<string[]> => {
    running = false;
    await Promise.all(loops);
    return failures;
  };
  onTestFinished(async () => void (await stop()));
  return { acknowledged, stop };
}

/** Signals a backup once it holds its views. Resolves to its exit code. */
async function interruptBackup(cluster: LocalCluster, target: string, signal: NodeJS.Signals): Promise<number | null> {
  const url = await balance(cluster, (path) => {
    if (!path.includes('/pages')) return null;
    if (!child.killed) child.kill(signal);
    return exited;
  });
  const args = [PROGRAM, 'backup', 'create', target, '--endpoints', url];
  const child = spawn(process.execPath, args, { env: cleanEnvironment(), stdio: 'ignore' });
  const exited: Promise<unknown> = once(child, 'exit');
  await exited;
  expect(child.killed).toBe(true);
  expect((await runCli(['backup', 'verify', target])).err).toMatch(/holds no complete backup/);
  return child.exitCode;
}

async function quorate(endpoint: string, ...args: string[]) {
  const { exit, out, err } = await runCli([...args, '--endpoints', endpoint, '--timeout', '60s', '--output', 'json']);
  expect({ exit, err }).toEqual({ exit: 0, err: '' });
  return JSON.parse(out);
}

async function valuesUnder(cluster: LocalCluster, prefix: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of cluster.connect().list({ prefix })) values.push(String(value));
  return values;
}

it('keeps the total and every acknowledged write, and fails no request', async () => {
  const cluster = await clusterForTest({ nodes: 3, shards: 4 });
  const client = cluster.connect();
  for (const key of COLD_KEYS) await client.put(key, COLD_VALUE);
  const writers = startWriters(cluster);
  const parent = join(cluster.dir, 'backups');
  expect(await interruptBackup(cluster, parent, 'SIGTERM')).toBe(1);
  expect(await interruptBackup(cluster, parent, 'SIGKILL')).toBeNull();

  // The cut is taken in the middle of the plan, and its pages are read after two of its shards have retired.
  const map = await cluster.map();
  let plan = '';
  let acknowledged: number[] = [];
  const balancer = await balance(cluster, async (path) => {
    if (path.includes('/pages')) await waitForPlan(cluster, plan);
    if (plan !== '' || !path.startsWith('/v1/admin/backups')) return;
    plan = (await client.admin.reshard({ shards: 2, maxRateBytes: 1024 * 1024 })).id;
    expect(await untilMidway(cluster, map, plan)).toBe(true);
    acknowledged = [...writers.acknowledged];
  });
  const backup = await quorate(balancer, 'backup', 'create', parent, '--timestamped');
  expect(await writers.stop()).toEqual([]);
  expect((await waitForPlan(cluster, plan)).state).toBe('done');
  expect(backup.location).toMatch(/backups\/\d{8}T\d{6}Z$/);
  const metrics = String((await rawRequest((await cluster.leaderOf('controller')).http, '/metrics')).body);
  const lastSuccess = /^quorate_backup_last_success_timestamp_seconds\S* (.*)$/m.exec(metrics)?.[1];
  expect(Number(lastSuccess)).toBe(Date.parse(backup.created) / 1000);

  const restored = await clusterForTest({ nodes: 2, shards: 3 });
  await quorate(restored.endpoints[0]!, 'restore', backup.location);
  const balances = (await valuesUnder(restored, 'account/')).map(Number);
  expect(balances.some((amount) => amount !== 0)).toBe(true);
  expect(balances.reduce((sum, amount) => sum + amount)).toBe(0);
  expect(await valuesUnder(restored, 'cold/')).toEqual(COLD_KEYS.map(() => COLD_VALUE));
  for (let writer = 0; writer < WRITERS; writer++) {
    const sequence = (await valuesUnder(restored, `writer${writer}/`)).map(Number).sort((a, b) => a - b);
    expect(sequence).toEqual([...sequence.keys()]);
    expect(sequence.length).toBeGreaterThanOrEqual(acknowledged[writer]!);
  }
});
