/** A second process starts on a copy of a node's data directory, on other ports. */
import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { parse, stringify } from 'yaml';
import { rawRequest, setAccess } from '../../src/kv/chaos/support/raw-http.ts';
import { type LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { startPlainLoad } from './support/plain-load.ts';
import { freePorts } from './support/ports.ts';
import { clusterForTest } from './support/test-cluster.ts';

const WAIT_MS = 90_000;

/** Copies a node that is stopped or paused. The new configuration does not name the old addresses. */
async function copyOf(cluster: LocalCluster, node: LocalNode, name: string): Promise<LocalNode & { peer: string }> {
  const [http, peer] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  const dataDir = join(cluster.dir, name);
  cpSync(node.dataDir, dataDir, { recursive: true });
  const files = { dataDir, configFile: `${dataDir}.yaml`, logFile: `${dataDir}.log` };
  const changes = { data_dir: dataDir, listen: { http, peer }, advertise: { http, peer }, bootstrap: undefined };
  writeFileSync(files.configFile, stringify({ ...parse(readFileSync(node.configFile, 'utf8')), ...changes }));
  const copy = { id: node.id, http: `http://${http}`, peer, ...files, process: null };
  onTestFinished(async () => void (await cluster.kill(copy)));
  return copy;
}

async function expectExit(cluster: LocalCluster, node: LocalNode, where: string): Promise<void> {
  const exited = cluster.whenExited(node);
  await until('the process to exit', WAIT_MS, async () => {
    if (node.process !== null) throw new Error(cluster.logOf(node));
    return true;
  });
  expect((await exited).code).toBe(1);
  expect(cluster.logOf(node)).toMatch(new RegExp(`^quorate: .*another process is already running as n3 ${where}`, 'm'));
  rmSync(node.logFile);
}

it('ends every copy, and leaves the running node undisturbed', async () => {
  const cluster = await clusterForTest({ shards: 3, redis: true });
  const [n1, n2, n3] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  await cluster.kill(n3);
  const copy = await copyOf(cluster, n3, 'copy');
  const damaged = await copyOf(cluster, n3, 'damaged');
  rmSync(join(damaged.dataDir, 'log'), { recursive: true });
  await cluster.whenReady(n3);
  const before = await cluster.map();
  const load = await startPlainLoad([n1, n3]);
  for (const node of [copy, copy, damaged]) {
    cluster.startNode(node);
    await expectExit(cluster, node, 'at 127.0.0.1');
  }

  // This time the copy cannot find the original, and a peer restarts.
  rmSync(join(copy.dataDir, 'peer-address'));
  cluster.startNode(copy);
  const exited = expectExit(cluster, copy, 'and is connected to n');
  await until('a rejection', WAIT_MS, async () => cluster.logOf(n1).includes('n3 is still connected'));
  await cluster.kill(n2, 'SIGTERM');
  await Promise.all([cluster.whenReady(n2), exited]);
  expect((await load.stop()).failures).toEqual([]);
  expect(await cluster.map()).toEqual(before);
});

it('accepts a node that has moved, and ends its old process if that returns', async () => {
  const cluster = await clusterForTest({ secure: true });
  const move = async (from: LocalNode, name: string) => {
    const moved = await copyOf(cluster, from, name);
    const { ca, token } = cluster.access;
    const node = Object.assign(moved, { http: moved.http.replace('http', 'https') });
    setAccess(node.http, { ca, token });
    await cluster.whenReady(node, WAIT_MS);
    await until('the new address', WAIT_MS, async () => (await cluster.clusterView()).nodes[2]!.peer === node.peer);
    return node;
  };
  await cluster.kill(cluster.node('n3'));
  const second = await move(cluster.node('n3'), 'second');
  // Like a machine that has vanished, a stopped process closes no connection.
  second.process!.kill('SIGSTOP');
  const third = await move(second, 'third');
  second.process!.kill('SIGCONT');
  await expectExit(cluster, second, 'and is connected to n');
  expect((await rawRequest(third.http, '/v1/kv/k', { method: 'PUT', body: 'v' })).status).toBe(201);
});
