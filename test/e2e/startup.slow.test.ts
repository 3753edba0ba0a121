/** The order in which a node opens its ports, and its startup time, with the number of loaded modules as a machine-independent measure. */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { clusterForTest } from './support/test-cluster.ts';

/** Lists the modules loaded by all threads, from `NODE_V8_COVERAGE` reports. */
function filesLoaded(reports: string): string[] {
  return readdirSync(reports)
    .flatMap((name) => (JSON.parse(readFileSync(join(reports, name), 'utf8')) as { result: { url: string }[] }).result)
    .map(({ url }) => url)
    .filter((url) => url.startsWith('file:'));
}

it('a node serves after loading fewer than 700 files, and no library of an unused feature', async () => {
  const reports = mkdtempSync(join(tmpdir(), 'quorate-loaded-'));
  onTestFinished(() => rmSync(reports, { recursive: true }));
  const cluster = await LocalCluster.start({
    nodes: 2,
    launch: (id) => (id === 'n1' ? { environment: { NODE_V8_COVERAGE: reports } } : {}),
  });
  onTestFinished(() => cluster.close());
  expect(await cluster.kill(cluster.node('n1'), 'SIGTERM')).toBe(0);
  const files = filesLoaded(reports);
  expect(files).toContainEqual(expect.stringContaining('classic-level'));
  expect(files.length).toBeLessThan(700);
  expect(
    files.filter((url) =>
      /node_modules\/(@aws-sdk|@smithy|ioredis|undici|@peculiar|@opentelemetry\/exporter-trace)/.test(url),
    ),
  ).toEqual([]);
});

it('accepts Redis connections as soon as it responds to a readiness probe', async () => {
  // Widens the gaps between the listeners, as a busy host does.
  const delayListening = `import { Server } from 'node:net';
    const { listen } = Server.prototype;
    Server.prototype.listen = function (...args) { setTimeout(() => listen.apply(this, args), 1000); return this; };`;
  const environment: NodeJS.ProcessEnv = {};
  const cluster = await clusterForTest({ nodes: 2, redis: true, launch: () => ({ environment }) });
  const node = cluster.node('n1');
  await cluster.kill(node);
  environment['NODE_OPTIONS'] = `--import=data:text/javascript,${encodeURIComponent(delayListening)}`;
  cluster.startNode(node);
  await until('a response', 120_000, () => rawRequest(node.http, '/readyz?serving'));
  const redis = await RespClient.connect(node.redis!);
  onTestFinished(() => redis.close());
  expect(await redis.call('ECHO', 'up')).toBe('up');
});

it('prints its version without loading the client', async () => {
  const reports = mkdtempSync(join(tmpdir(), 'quorate-loaded-'));
  onTestFinished(() => rmSync(reports, { recursive: true }));
  await runCli(['--version'], { env: { NODE_V8_COVERAGE: reports } });
  const files = filesLoaded(reports);
  expect(files).toContainEqual(expect.stringContaining('yargs'));
  expect(files.filter((url) => url.includes('axios'))).toEqual([]);
});
