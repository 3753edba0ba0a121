/** The client against dead nodes, slow consumers and other clusters at its addresses, on real processes. */

import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.ts';
import { LocalCluster, type LocalNode } from './support/local-cluster.ts';
import { freePorts } from './support/ports.ts';
import { outputOf } from './support/test-cluster.ts';

const config = { raft: { heartbeat_ms: 50, election_timeout_ms: 500 }, watch: { retention_ms: 1_000 } };
const clusters: LocalCluster[] = [];
const clients: QuorateClient[] = [];
let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 1, config });
  clusters.push(cluster);
});
afterEach(() => {
  for (const client of clients.splice(0)) client.close();
});
afterAll(() => Promise.all(clusters.map((each) => each.close())));

function connect(endpoints = cluster.endpoints): QuorateClient {
  clients.push(new QuorateClient({ endpoints }));
  return clients.at(-1)!;
}

/** Kills the nodes, and starts a new cluster at their HTTP addresses. */
async function takeOver(nodes: readonly LocalNode[]): Promise<LocalCluster> {
  await Promise.all(nodes.map((node) => cluster.kill(node)));
  const count = Math.max(2, nodes.length);
  const free = (await freePorts(count + 1)).map((port) => `127.0.0.1:${port}`);
  const hosts = [...nodes.map(({ http }) => new URL(http).host), free.pop()!];
  const places = free.map((peer, i) => ({ http: hosts[i]!, peer }));
  clusters.push(await LocalCluster.start({ nodes: count, shards: 1, config, addresses: async () => places }));
  return clusters.at(-1)!;
}

it('does not apply a retrying write after close()', async () => {
  const [node] = cluster.nodes;
  await cluster.kill(node!);
  const client = connect([node!.http]);
  const put = client.put('closed', 'v', { timeoutMs: 30_000 }).catch((error) => error.name);
  await expect(client.get('k', { timeoutMs: 200 })).rejects.toMatchObject({ code: 'unavailable' });
  client.close();
  await cluster.whenReady(node!);
  expect(await put).toBe('AbortError');
  await expect(client.get('k')).rejects.toMatchObject({ name: 'AbortError' });
  expect(await connect().get('closed')).toBeNull();
});

it('keeps writes in its cluster when another one takes the address of the leader', async () => {
  const client = connect();
  await client.admin.cluster();
  const leader = await cluster.leaderOf('s1');
  const other = await takeOver([leader]);
  for (let i = 0; i < 30; i++) await (i % 2 ? client : connect()).put(`mine/${i}`, 'v');
  expect((await connect(other.endpoints).listPage()).items).toEqual([]);
  await other.close();
  await cluster.whenReady(leader);
});

it('gives a slow consumer its whole initial state, and then the changes', async () => {
  const client = connect();
  // More than the client and the sockets buffer, in few keys.
  for (let i = 0; i < 40; i++) await client.put(`large/${i}`, Buffer.alloc(800_000, 'v'));
  const watch = client.watch({ prefix: 'large/', initial: true, progress: false });
  const types = [(await watch.next()).value!.type];
  await client.delete('large/0');
  // The consumer is slower than the retention of changes.
  await sleep(4_000);
  for await (const { type } of watch) if (types.push(type) === 42) break;
  await client.deletePrefix('large/');
  expect(types).toEqual([...Array(40).fill('put'), 'synced', 'delete']);
});

it('follows its endpoints to a restored cluster, with its watches and elections', async () => {
  const backup = join(cluster.dir, 'backup');
  await connect().put('restored', 'v');
  await outputOf(cluster, ['backup', 'create', backup]);
  const [holder, client] = [connect(), connect()];
  await holder.election('e').campaign('old');
  const watch = client.watch({ key: 'restored', initial: true, progress: false });
  await Promise.all([watch.next(), watch.next()]);
  holder.close();

  // The watch is not read until the restore is done, and the candidate would write to the empty cluster.
  await outputOf(await takeOver(cluster.nodes), ['restore', backup]);
  for (const type of ['reset', 'put', 'synced']) expect((await watch.next()).value).toMatchObject({ type });
  await client.election('e').campaign('new');
  expect(await connect().election('e').leader()).toBe('new');
});
