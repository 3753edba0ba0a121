/** With n3 down, n1 and n2 acknowledge writes that n2's disk then loses. n2 and n3 start before n1. */
import { cpSync, readdirSync, readFileSync, renameSync, rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { keysNamed } from './support/keys.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';

let cluster: LocalCluster;
let n1: LocalNode;
let n2: LocalNode;
let n3: LocalNode;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 1 });
  [n1, n2, n3] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
});
afterAll(() => cluster.close());

const quorate = (node: LocalNode, ...args: readonly string[]) => runCli([...args, '--endpoints', node.http]);
const statusOf = async (node: LocalNode, path: string): Promise<number> => (await rawRequest(node.http, path)).status;
const statusesOf = (node: LocalNode, keys: readonly string[], query = ''): Promise<number[]> =>
  Promise.all(keys.map((key) => statusOf(node, `/v1/kv/${key}${query}`)));

async function start(...nodes: readonly LocalNode[]): Promise<void> {
  for (const node of nodes) cluster.startNode(node);
  for (const node of nodes) await until(`${node.id} to listen`, 30_000, () => statusOf(node, '/livez'));
}

const put = async (key: string): Promise<number> =>
  (await rawRequest(n1.http, `/v1/kv/${key}`, { method: 'PUT', body: 'v'.repeat(200) })).status;

async function writeAndStop(keys: readonly string[]): Promise<void> {
  for (const key of keys) await until(`${key} to be written`, 30_000, async () => (await put(key)) < 300);
  await cluster.kill(n2);
  await cluster.kill(n1);
}

it('loses no write if the end of the log is cut off', async () => {
  const keys = keysNamed('cut/', 20);
  await cluster.kill(n3);
  await writeAndStop(keys);
  const file = join(n2.dataDir, 'log', '0000000001.wal');
  truncateSync(file, readFileSync(file).findLastIndex((byte) => byte !== 0) + 1 - 4096);
  await start(n2, n3);
  // Long enough for an election.
  expect(await statusOf(n3, `/v1/kv/${keys.at(-1)}?timeout=3s`)).toBe(503);
  expect(cluster.logOf(n2)).toContain('truncated or corrupt');
  await start(n1);
  await until('n2 to be rebuilt', 60_000, async () => (await cluster.whenHealthy()).health.includes('3 healthy nodes'));
  for (const node of cluster.nodes) expect(await statusesOf(node, keys)).toEqual(keys.map(() => 200));
});

it('stops the replica that has the writes if a data directory is rolled back, and can export them', async () => {
  const keys = keysNamed('rolled-back/', 20);
  const copy = join(cluster.dir, 'copy');
  await cluster.kill(n3);
  await until('a write without n3', 30_000, async () => (await put('k')) < 300);
  n2.process!.kill('SIGSTOP');
  cpSync(n2.dataDir, copy, { recursive: true });
  n2.process!.kill('SIGCONT');
  await writeAndStop(keys);
  rmSync(n2.dataDir, { recursive: true });
  renameSync(copy, n2.dataDir);
  await start(n2, n3);
  await cluster.whenHealthy();
  await start(n1);
  await until('the divergence', 30_000, async () => (await cluster.clusterView()).diverged_replicas);
  const status = await quorate(n2, 'status');
  expect([status.exit, status.out]).toEqual([1, expect.stringContaining('s1 on n1 has diverged')]);
  expect((await quorate(n2, 'events')).out).toContain('replica has diverged and has stopped');
  expect(await statusOf(n1, '/readyz')).toBe(503);
  for (const query of ['', '?consistency=stale']) expect(await statusesOf(n1, keys, query)).not.toContain(200);

  for (const node of cluster.nodes) await cluster.kill(node);
  await start(n1);
  expect(String((await rawRequest(n1.http, '/readyz?verbose')).body)).toContain('diverged: ');

  // Step 4 of the runbook.
  await cluster.kill(n1);
  const state = join(n1.dataDir, 'state');
  for (const engine of readdirSync(state)) rmSync(join(state, engine, 'STOPPED'), { force: true });
  await start(n1);
  const preview = await quorate(n1, 'recover', '--lost', 'n2,n3', '--dry-run', '-o', 'json');
  const recovered = await quorate(n1, 'recover', '--lost', 'n2,n3', '--confirm', JSON.parse(preview.out).confirm);
  expect(recovered.exit, recovered.err).toBe(0);
  const exported = await quorate(n1, 'export');
  expect(keys.filter((key) => !exported.out.includes(`"${key}"`))).toEqual([]);
});
