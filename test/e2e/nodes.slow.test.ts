/** Adds, drains and replaces real nodes under load. */
import { existsSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { jsonOf, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import type { ClusterView } from '../../src/kv/client/index.ts';
import { CONSISTENT, checkByReads } from './support/consistency.ts';
import { keysNamed } from './support/keys.ts';
import { fill, Load, newHistory } from './support/load.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { enginesIn } from './support/resharding.ts';

const keys = keysNamed('nodes/', 500).sort();
const TIMEOUT_MS = 60_000;

let cluster: LocalCluster;

const hostsOf = (view: ClusterView, id: string): number =>
  view.shards.filter((shard) => shard.members.some(({ node, role }) => node === id && role !== 'learner')).length;

/** Queries a specific node, because a removed node no longer serves the status. */
const viewFrom = async (node: LocalNode): Promise<ClusterView> => jsonOf(await rawRequest(node.http, '/v1/cluster'));

const removeNode = async (by: LocalNode, id: string, query = ''): Promise<void> => {
  const response = await rawRequest(by.http, `/v1/admin/nodes/${id}${query}`, { method: 'DELETE' });
  expect([response.status, jsonOf<{ state: string }>(response).state]).toEqual([202, 'draining']);
  await until(`${id} to be removed`, TIMEOUT_MS, async () => {
    const view = await viewFrom(by);
    return view.nodes.every((node) => node.id !== id);
  });
};

beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 4 });
});
afterAll(() => cluster.close());

describe('node membership', () => {
  it('adds a node and drains the controller leader without failing a request', async () => {
    const history = newHistory();
    await fill(cluster.endpoints, keys, history);
    const leaving = await cluster.leaderOf('controller');
    const staying = cluster.nodes.filter((node) => node !== leaving);
    const endpoints = staying.map((node) => node.http);
    const load = Load.start({ endpoints, safe: 8, plain: 8, keys, deletes: 0.05, puts: 0.5, history });
    const survivor = staying[0]!;

    await load.progress();
    const n4 = await cluster.join('n4');
    // Twelve replicas on four nodes.
    await until('n4 to have its share', TIMEOUT_MS, async () => hostsOf(await viewFrom(survivor), 'n4') >= 3);
    await removeNode(survivor, leaving.id);
    await until('its files to be gone', TIMEOUT_MS, async () => enginesIn(leaving.dataDir).length === 0);
    await cluster.kill(leaving);
    const view = await cluster.whenHealthy();
    expect(view.shards.map((shard) => shard.members.map(({ node }) => node).sort())).toEqual(
      view.shards.map(() => [...staying, n4].map(({ id }) => id).sort()),
    );
    expect(view.controller.members).not.toContain(leaving.id);
    await load.progress();
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await checkByReads(endpoints, keys, history)).toEqual(CONSISTENT);
  });

  it('replaces a dead node and rejects it when it returns', async () => {
    const [dead, survivor] = cluster.running as [LocalNode, LocalNode];
    await cluster.kill(dead);
    await cluster.join('n5');
    await until('n5 to join', TIMEOUT_MS, async () => (await viewFrom(survivor)).nodes.some(({ id }) => id === 'n5'));
    await removeNode(survivor, dead.id, '?permanent=true');
    const view = await cluster.whenHealthy();
    for (const { members } of view.shards) {
      expect(members).toHaveLength(3);
      expect(members.map(({ node }) => node)).not.toContain(dead.id);
    }
    expect(existsSync(dead.dataDir)).toBe(true);
    cluster.startNode(dead);
    await until('the node to detect its removal', TIMEOUT_MS, async () =>
      cluster.logOf(dead).includes(`${dead.id} was removed from this cluster`),
    );
    expect((await viewFrom(survivor)).nodes.map(({ id }) => id)).not.toContain(dead.id);
    // The node keeps its files and stays live, so that a supervisor does not restart it in a loop.
    const ready = await rawRequest(dead.http, '/readyz');
    expect([ready.status, String(ready.body)]).toEqual([
      503,
      expect.stringContaining('removed from this cluster and no longer serves'),
    ]);
    expect((await rawRequest(dead.http, '/livez')).status).toBe(200);
    for (const path of [`/v1/kv/${keys[0]}`, '/v1/cluster'])
      expect((await rawRequest(dead.http, path)).status).toBe(503);
    expect(enginesIn(dead.dataDir).length).toBeGreaterThan(0);
    await cluster.kill(dead);
  });
});
