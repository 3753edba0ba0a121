/** Real nodes whose configurations contradict each other. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { parse, stringify } from 'yaml';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { type LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { freePorts } from './support/ports.ts';
import { clusterForTest, outputOf, runOn } from './support/test-cluster.ts';

const WAIT_MS = 60_000;

const changedConfig = (node: LocalNode, changes: object): string =>
  stringify({ ...parse(readFileSync(node.configFile, 'utf8')), ...changes });

async function restartWith(cluster: LocalCluster, node: LocalNode, changes: object): Promise<void> {
  await cluster.kill(node);
  writeFileSync(node.configFile, changedConfig(node, changes));
  cluster.startNode(node);
}

const untilStatusSays = (cluster: LocalCluster, text: string | RegExp) =>
  until(`the status to say ${text}`, WAIT_MS, async () => (await runOn(cluster, ['status'])).out.match(text) !== null);

it('keeps a member that has lost its auth settings from serving, even while it is alone', async () => {
  const cluster = await clusterForTest({ secure: true });
  const [n1, n2, n3] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  const responseOfN3 = (path: string) => until('n3 to listen', WAIT_MS, () => rawRequest(n3.http, path));
  await restartWith(cluster, n3, { auth: undefined });
  const { status, body } = await responseOfN3('/v1/kv/k');
  expect([status, String(body)]).toEqual([503, expect.stringContaining('auth.root_token_file')]);
  await untilStatusSays(cluster, 'n3 has no auth settings');
  expect((await runOn(cluster, ['status', '--strict'])).exit).toBe(1);
  await outputOf(cluster, ['put', 'k', 'v', '--endpoints', `${n3.http},${n1.http}`]);

  for (const node of [n1, n2, n3]) await cluster.kill(node);
  cluster.startNode(n3);
  expect((await responseOfN3('/v1/whoami')).status).toBe(503);
});

it('reports a differing limit, and an empty machine with the id of a member', async () => {
  const cluster = await clusterForTest();
  const n3 = cluster.node('n3');
  await outputOf(cluster, ['settings', 'auto-replace=on']);
  await restartWith(cluster, cluster.node('n2'), { limits: { value_bytes: '2MiB' } });
  await untilStatusSays(cluster, /limits\.value_bytes .* 1048576 on n1, n3, and 2097152 on n2/);

  const [http, peer] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  const dataDir = join(cluster.dir, 'twin');
  const files = { dataDir, configFile: `${dataDir}.yaml`, logFile: `${dataDir}.log` };
  const twin = { id: 'n3', http: `http://${http}`, ...files, process: null };
  const addresses = { http, peer };
  writeFileSync(twin.configFile, changedConfig(n3, { data_dir: dataDir, listen: addresses, advertise: addresses }));
  onTestFinished(async () => void (await cluster.kill(twin)));
  cluster.startNode(twin);
  await untilStatusSays(cluster, 'a second process has the id n3');

  for (const node of cluster.nodes) await cluster.kill(node);
  for (const id of ['n1', 'n2']) cluster.startNode(cluster.node(id));
  await untilStatusSays(
    cluster,
    /n3 is down[\s\S]*only 'quorate nodes replace n3'|only 'quorate nodes replace n3'[\s\S]*n3 is down/,
  );
  await outputOf(cluster, ['nodes', 'replace', 'n3']);
  await cluster.whenReady(twin, WAIT_MS);
});
