/** `quorate bench` on a secure cluster of real processes. */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, expect, onTestFinished, test } from 'vitest';
import { HttpPool } from '../../src/kv/tools/bench/http-pool.ts';
import { Workload } from '../../src/kv/tools/bench/workload.ts';
import { Child } from '../support/child.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';

const cluster = await LocalCluster.start({ shards: 3, secure: true });
afterAll(() => cluster.close());
const client = cluster.connect();
await client.put('bench/mine', 'not from bench');
afterEach(async () => expect((await client.listPage()).items.map(({ key }) => String(key))).toEqual(['bench/mine']));

const bench = (flags: string) =>
  new Child(process.execPath, [PROGRAM, 'bench', ...flags.split(' ')], { env: cluster.environment });

async function summaryOf(run: Child) {
  expect(await run.exited, run.err).toBe(0);
  return JSON.parse(run.out);
}

test('keeps its keys with --keep, and a later run leaves them alone', async () => {
  const kept = await summaryOf(bench('--keys 200 --rate 50 --time 2s --mix writes=1,transfers=1 --keep --json'));
  expect(kept).toMatchObject({ errors: 0, keys: 200, p50_ms: expect.any(Number), p99_ms: expect.any(Number) });
  expect(kept.per_s * 2 + kept.unsent).toBe(100);
  const { items } = await client.listPage({ prefix: `${kept.prefix}accounts/`, pageSize: 1000 });
  const balances = items.map(({ value }) => Number(String(value)));
  expect(balances.some((balance) => balance !== 0)).toBe(true);
  expect(balances.reduce((sum, balance) => sum + balance)).toBe(0);
  expect(await summaryOf(bench('--keys 200 --time 1s --output json'))).toMatchObject({ errors: 0 });
  expect(await client.deletePrefix(kept.prefix)).toBe(200);
});

test('a write that arrives after the deletion creates no key', async () => {
  const options = {
    endpoints: cluster.endpoints,
    ...cluster.access,
    clusterId: null,
    timeoutMs: 10_000,
    concurrency: 1,
  };
  const pool = new HttpPool({ ...options, onUnreachable: () => undefined });
  onTestFinished(() => pool.close());
  for (const transfers of [0, 1]) {
    const mix = { reads: 0, writes: 1 - transfers, transfers };
    const workload = new Workload({ prefix: 'gone/', keys: 3, valueBytes: 1, mix }, [], { next: Math.random });
    await expect(workload.request(pool)).rejects.toThrow(/status 412|does not exist/);
  }
});

test('shows a pause of the cluster in the p99, and cleans up after SIGTERM', async () => {
  const run = bench('--keys 100 --rate 100 --concurrency 2 --time 1h --json');
  await run.prints(' 1s ');
  for (const node of cluster.nodes) node.process!.kill('SIGSTOP');
  await sleep(2000);
  for (const node of cluster.nodes) node.process!.kill('SIGCONT');
  await run.prints(' 5s ');
  await run.end('SIGTERM');
  expect((await summaryOf(run)).p99_ms).toBeGreaterThan(1500);
  await cluster.whenHealthy();
});

test('cleans up after Ctrl-C during loading', async () => {
  const run = bench('--keys 10000000 --json');
  await until('the first keys', 60_000, async () => (await client.count()) > 1);
  await run.end('SIGINT');
  expect(await summaryOf(run)).toMatchObject({ per_s: 0, errors: 0 });
});

test('cleans up if stdout is closed', async () => {
  const run = bench('--keys 100 --rate 20 --time 1h');
  await run.prints('PER S');
  run.process.stdout!.destroy();
  expect(await run.exited, run.err).toBe(0);
});

test('exits at a second Ctrl-C, and prints how to delete the keys', async () => {
  const run = bench('--keys 100 --rate 20 --time 1h --mix reads=1 --timeout 1m');
  await run.prints('PER S');
  // Requests that wait for the paused nodes keep the first signal from ending the run. Without such a request, the
  // command would send its deletion, which the nodes would apply when they resume.
  for (const node of cluster.nodes) node.process!.kill('SIGSTOP');
  await expect.poll(() => run.out, { timeout: 30_000 }).toMatch(/^ +\d+s +0 /m);
  run.process.kill('SIGINT');
  await run.prints('Ctrl-C again');
  const exit = await run.end('SIGINT');
  for (const node of cluster.nodes) node.process!.kill('SIGCONT');
  expect(exit).toBe(1);
  await cluster.whenHealthy();
  expect(await client.deletePrefix(/quorate del --prefix (\S+)/.exec(run.err)![1]!)).toBe(100);
});

test('has no errors with a dead node among the endpoints', async () => {
  await cluster.kill(cluster.node('n1'), 'SIGTERM');
  await cluster.whenHealthy();
  const run = bench('--keys 100 --rate 50 --time 2s --json');
  expect(await summaryOf(run)).toMatchObject({ errors: 0 });
  expect(run.err).toContain(`cannot connect to ${cluster.node('n1').http}`);
});
