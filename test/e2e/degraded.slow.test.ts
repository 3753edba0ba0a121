/** Nodes that run but make no progress: disks that hang, and a partition under a watch. Needs gcc. */
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.js';
import { bothWays } from '../chaos/network/links.js';
import { ProxyLinks } from '../chaos/network/proxy-links.js';
import { SimRandom } from '../support/random.js';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.js';
import { freePorts } from './support/ports.js';
import { PROGRAM } from './support/program.js';

const HAS_GCC = spawnSync('gcc', ['--version']).status === 0;

describe.skipIf(!HAS_GCC)('a cluster with a degraded node (needs gcc)', () => {
  let dir: string;
  let cluster: LocalCluster;
  let links: ProxyLinks;

  beforeAll(async () => {
    dir = mkdtempSync(join(tmpdir(), 'quorate-stall-'));
    const library = join(dir, 'stall.so');
    execFileSync('gcc', ['-shared', '-fPIC', '-o', library, join(import.meta.dirname, 'support/stall-disk.c'), '-ldl']);
    cluster = await LocalCluster.start({
      shards: 1,
      launch: (id) => ({
        environment: { LD_PRELOAD: library, STALL_FILE: join(dir, id), QUORATE_DISK_STALL_TIMEOUT_MS: '8000' },
      }),
      addresses: async (ids) => {
        const ports = await freePorts(9);
        const hosts = ids.map((_, i) => ({ httpPort: ports[i]!, peerPort: ports[3 + i]!, proxyPort: ports[6 + i]! }));
        await links?.close();
        links = await ProxyLinks.open(hosts, new SimRandom(1));
        for (const [i, id] of ids.entries()) links.attach(id, i);
        const at = (port: number): string => `127.0.0.1:${port}`;
        return hosts.map((host) => ({
          http: at(host.httpPort),
          peer: at(host.peerPort),
          advertisedPeer: at(host.proxyPort),
        }));
      },
    });
  }, 60_000);

  afterAll(async () => {
    await cluster.close();
    await links.close();
    rmSync(dir, { recursive: true });
  });

  const othersOf = (node: LocalNode) => cluster.nodes.filter((other) => other !== node);
  const put = (node: LocalNode, value: string) =>
    until(
      'a write',
      15_000,
      async () => (await fetch(`${node.http}/v1/kv/a?timeout=2s`, { method: 'PUT', body: value })).ok,
    );
  const status = (node: LocalNode) =>
    new Promise((resolve) => {
      const env = { ...cluster.environment, QUORATE_ENDPOINTS: node.http };
      execFile(process.execPath, [PROGRAM, 'status'], { env }, (error, _, stderr) =>
        resolve({ code: error?.code ?? 0, stderr }),
      );
    });
  /** On a busy machine, the node may first be unready because its real disk is slow. */
  const untilStalled = (node: LocalNode) =>
    until('/readyz to fail for a stalled disk', 10_000, async () => {
      const response = await fetch(`${node.http}/readyz`);
      return response.status === 503 && (await response.text()).includes('disk stalled');
    });

  /** Stalls the node's files whose path contains `text`, runs `meanwhile`, and returns the node's log after its exit. */
  async function stall(node: LocalNode, text: string, meanwhile: () => Promise<unknown>): Promise<string> {
    await cluster.whenHealthy();
    const before = cluster.logOf(node).length;
    const exited = cluster.whenExited(node);
    writeFileSync(join(dir, node.id), text);
    onTestFinished(() => {
      rmSync(join(dir, node.id));
      if (node.process === null) cluster.startNode(node);
    });
    await meanwhile();
    expect(await exited).toEqual({ code: null, signal: 'SIGKILL' });
    return cluster.logOf(node).slice(before);
  }

  it('moves a watch off a partitioned node within a few election timeouts', async () => {
    const client = new QuorateClient({ endpoints: cluster.endpoints });
    onTestFinished(() => client.close());
    const events = client.watch({ key: 'a', progress: true });
    expect((await events.next()).value).toMatchObject({ type: 'synced' });
    const hasWatcher = async ({ http }: LocalNode) =>
      /^quorate_watchers\{.*\} 1$/m.test(await (await fetch(`${http}/metrics`)).text());
    const serving = cluster.nodes[(await Promise.all(cluster.nodes.map(hasWatcher))).indexOf(true)]!;
    const others = othersOf(serving);
    onTestFinished(() => links.heal());
    await links.set(
      bothWays(
        [serving.id],
        others.map(({ id }) => id),
      ),
      { cut: true },
    );
    const startMs = performance.now();
    await put(others[0]!, 'new');
    expect((await events.next()).value).toMatchObject({ type: 'put' });
    expect(performance.now() - startMs).toBeLessThan(10_000);
  }, 40_000);

  it("reports a leader whose log's fsync never returns, and ends it", async () => {
    const node = await cluster.leaderOf('s1');
    const other = othersOf(node)[0]!;
    const log = await stall(node, '.wal', async () => {
      await put(other, 'stalled');
      await untilStalled(node);
      const [own, remote, metrics, serving, read] = await Promise.all([
        status(node),
        status(other),
        fetch(`${node.http}/metrics`).then((response) => response.text()),
        fetch(`${node.http}/readyz?serving`),
        fetch(`${node.http}/v1/kv/a?timeout=900ms`).then((response) => response.text()),
      ]);
      const failure = { code: 1, stderr: expect.stringContaining(`${node.id} is degraded: disk stalled`) };
      expect([own, remote]).toMatchObject([failure, failure]);
      expect(metrics).toMatch(/^quorate_degraded\{.*cause="disk_stalled".*\} 1$/m);
      expect([serving.status, read]).toEqual([503, 'stalled']);
      expect((await fetch(`${other.http}/readyz`)).status).toBe(200);
    });
    expect(log).toMatch(/is degraded: disk stalled.*failed: disk stalled: no progress for 8000 ms/s);

    // A supervisor restarts it on the same disk.
    writeFileSync(join(dir, node.id), node.dataDir);
    const before = cluster.logOf(node).length;
    cluster.startNode(node);
    await cluster.whenExited(node);
    expect(cluster.logOf(node).slice(before)).toContain('failed: disk stalled');
    expect(await status(other)).toMatchObject({ code: 1, stderr: expect.stringContaining('disk stalled') });
  }, 60_000);

  it('reports and ends an idle node whose whole file system hangs', async () => {
    const node = cluster.node('n2');
    const log = await stall(node, node.dataDir, async () => {
      await untilStalled(node);
    });
    expect(log).toContain('failed: disk stalled');
  }, 60_000);

  it('ends a node whose event loop hangs in a sync', async () => {
    expect(await stall(cluster.node('n3'), 'node.json', () => cluster.join('n4'))).toContain('blocked for 8000 ms');
  }, 60_000);
});
