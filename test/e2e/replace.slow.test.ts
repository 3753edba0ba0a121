/** Nodes lose their disks, or parts of them, under load and return with their configuration unchanged. */
import { existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { CONSISTENT, checkByReads } from './support/consistency.ts';
import { keysNamed } from './support/keys.ts';
import { fill, Load, newHistory } from './support/load.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { enginesIn } from './support/resharding.ts';
import { outputOf } from './support/test-cluster.ts';

const HOT_KEYS = keysNamed('hot/', 300);
/** Written once, so they survive only by being copied to each new disk. */
const COLD_KEYS = keysNamed('cold/', 200);

const history = newHistory();
let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
  await fill(cluster.endpoints, COLD_KEYS, history);
});
afterAll(() => cluster.close());

const quorate = (...args: string[]) => outputOf(cluster, args);

const untilNotReady = (node: LocalNode, cause: RegExp) =>
  until(`${node.id} to report ${cause}`, 120_000, async () => {
    const { status, body } = await rawRequest(node.http, '/readyz?verbose');
    return status === 503 && cause.test(String(body));
  });

async function expectNoLossDuring(faults: (load: Load) => Promise<void>): Promise<void> {
  const load = Load.start({ endpoints: cluster.endpoints, safe: 4, plain: 0, keys: HOT_KEYS, pauseMs: 10, history });
  await faults(load).finally(() => load.stop());
  expect(load.failures).toEqual([]);
  expect(await checkByReads(cluster.endpoints, [...HOT_KEYS, ...COLD_KEYS], history)).toEqual(CONSISTENT);
  const { shards, controller } = await cluster.whenHealthy();
  expect([controller, ...shards].map(({ members }) => members.length)).toEqual([3, 3, 3]);
  expect(await quorate('verify', '--watch')).toContain('clean');
}

it('replaces each of three wiped nodes in turn under its name', () =>
  expectNoLossDuring(async (load) => {
    for (const node of cluster.nodes) {
      const before = load.acknowledged;
      await cluster.kill(node);
      rmSync(node.dataDir, { recursive: true });
      cluster.startNode(node);
      await untilNotReady(node, new RegExp(`quorate nodes replace ${node.id}`));
      // The node has no data, so it must not report a key as missing.
      for (const query of ['', '&consistency=stale'])
        expect((await rawRequest(node.http, `/v1/kv/${COLD_KEYS[0]}?timeout=300ms${query}`)).status).toBe(503);
      expect(await quorate('nodes', 'replace', node.id)).toContain('healthy');
      expect(load.acknowledged).toBeGreaterThan(before);
    }
  }));

it('recovers without an operator from an unreadable log and from lost replica directories', () =>
  expectNoLossDuring(async () => {
    await quorate('settings', 'auto-replace=on');
    const node = cluster.node('n2');
    await cluster.kill(node);
    const log = join(node.dataDir, 'log');
    for (const name of readdirSync(log)) if (name.endsWith('.wal')) writeFileSync(join(log, name), 'x'.repeat(100_000));
    await cluster.whenReady(node);
    expect(cluster.logOf(node)).toContain('the log is corrupt');
    expect(existsSync(join(node.dataDir, 'quarantine'))).toBe(false);

    await cluster.kill(node);
    const lost = enginesIn(node.dataDir).filter((name) => /^g[01]-/.test(name));
    for (const name of lost) rmSync(join(node.dataDir, 'state', name), { recursive: true });
    cluster.startNode(node);
    await untilNotReady(node, /s1: rebuilding: the replica on n2 is corrupt: the state is at index 0/);
    await cluster.whenReady(node);
  }));
