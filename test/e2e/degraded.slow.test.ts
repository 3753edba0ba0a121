/** Nodes that run but make no progress: disks that hang, and a partition under a watch. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { bothWays } from '../../src/kv/chaos/network/links.ts';
import { ProxyLinks } from '../../src/kv/chaos/network/proxy-links.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { freePorts } from './support/ports.ts';

const HAS_GCC = spawnSync('gcc', ['--version']).status === 0;

let cluster: LocalCluster;

const othersOf = (node: LocalNode) => cluster.nodes.filter((other) => other !== node);
const put = (node: LocalNode, value: string) =>
  until(
    'a write',
    15_000,
    async () => (await fetch(`${node.http}/v1/kv/a?timeout=2s`, { method: 'PUT', body: value })).ok,
  );

it('moves a watch off a partitioned node', async () => {
  let links!: ProxyLinks;
  cluster = await LocalCluster.start({
    shards: 1,
    addresses: async (ids) => {
      const ports = await freePorts(9);
      const hosts = ids.map((_, i) => ({ httpPort: ports[i]!, peerPort: ports[3 + i]!, proxyPort: ports[6 + i]! }));
      await links?.close();
      links = await ProxyLinks.open(hosts, new SeededRandom(1));
      for (const [i, id] of ids.entries()) links.attach(id, i);
      const at = (port: number): string => `127.0.0.1:${port}`;
      return hosts.map((host) => ({
        http: at(host.httpPort),
        peer: at(host.peerPort),
        advertisedPeer: at(host.proxyPort),
      }));
    },
  });
  onTestFinished(() => cluster.close().then(() => links.close()));
  const client = cluster.connect();
  const events = client.watch({ key: 'a', progress: true });
  expect((await events.next()).value).toMatchObject({ type: 'synced' });
  const hasWatcher = async ({ http }: LocalNode) =>
    /^quorate_watchers\{.*\} 1$/m.test(await (await fetch(`${http}/metrics`)).text());
  const serving = cluster.nodes[(await Promise.all(cluster.nodes.map(hasWatcher))).indexOf(true)]!;
  const others = othersOf(serving);
  await links.set(
    bothWays(
      [serving.id],
      others.map(({ id }) => id),
    ),
    { cut: true },
  );
  await put(others[0]!, 'new');
  expect((await events.next()).value).toMatchObject({ type: 'put' });
});

describe.skipIf(!HAS_GCC)('a node with a stalled disk (needs gcc)', () => {
  let dir: string;

  beforeAll(() => {
    dir = mkdtempSync(join(tmpdir(), 'quorate-stall-'));
    const source = join(import.meta.dirname, 'support/stall-disk.c');
    execFileSync('gcc', ['-shared', '-fPIC', '-o', join(dir, 'stall.so'), source, '-ldl']);
  });
  afterAll(() => rmSync(dir, { recursive: true }));

  async function start(stallTimeoutMs: number): Promise<void> {
    const common = { LD_PRELOAD: join(dir, 'stall.so'), QUORATE_DISK_STALL_TIMEOUT_MS: String(stallTimeoutMs) };
    cluster = await LocalCluster.start({
      shards: 1,
      launch: (id) => ({ environment: { ...common, STALL_FILE: join(dir, id) } }),
    });
  }

  /** Stalls the node's files whose path contains `text`. */
  const stall = (node: LocalNode, text: string) => writeFileSync(join(dir, node.id), text);
  const resume = (node: LocalNode) => rmSync(join(dir, node.id));
  const status = (node: LocalNode) => runCli(['status'], { env: { QUORATE_ENDPOINTS: node.http } });
  const untilStatus = (node: LocalNode, path: string, code: number) =>
    until(`${code} from ${path}`, 15_000, async () => (await fetch(`${node.http}${path}`)).status === code);
  /** On a busy machine, the node may first be unready because its real disk is slow. */
  const untilStalled = (node: LocalNode) =>
    until('/readyz to fail for a stalled disk', 10_000, async () => {
      const response = await fetch(`${node.http}/readyz`);
      return response.status === 503 && (await response.text()).includes('disk stalled');
    });

  it('is reported, forwards reads, and recovers with its disk', async () => {
    // Without a stall timeout, the checks need not end before the node does.
    await start(0);
    onTestFinished(() => cluster.close());
    const node = await cluster.leaderOf('s1');
    const other = othersOf(node)[0]!;
    stall(node, '.wal');
    try {
      await put(other, 'stalled');
      await untilStalled(node);
      const failure = { exit: 1, err: expect.stringContaining(`${node.id} is degraded: disk stalled`) };
      expect([await status(node), await status(other)]).toMatchObject([failure, failure]);
      const metrics = await (await fetch(`${node.http}/metrics`)).text();
      expect(metrics).toMatch(/^quorate_degraded\{.*cause="disk_stalled".*\} 1$/m);
      await untilStatus(other, '/readyz', 200);
      await untilStatus(node, '/readyz?serving', 503);
      // node-health.slow.test.ts checks in simulated time that the read does not wait for the stalled replica first.
      expect(await (await fetch(`${node.http}/v1/kv/a`)).text()).toBe('stalled');
    } finally {
      resume(node);
    }
    await cluster.whenHealthy();
  });

  describe('and a stall timeout', () => {
    beforeAll(() => start(8_000));
    afterAll(() => cluster.close());

    /** Stalls the node, runs `meanwhile`, and returns the node's log after its exit. */
    async function logUntilExit(node: LocalNode, text: string, meanwhile: () => Promise<unknown>): Promise<string> {
      await cluster.whenHealthy();
      const before = cluster.logOf(node).length;
      const exited = cluster.whenExited(node);
      stall(node, text);
      onTestFinished(() => {
        resume(node);
        if (node.process === null) cluster.startNode(node);
      });
      await meanwhile();
      expect(await exited).toEqual({ code: null, signal: 'SIGKILL' });
      return cluster.logOf(node).slice(before);
    }

    it("ends if it leads and its log's fsync never returns", async () => {
      const node = await cluster.leaderOf('s1');
      const other = othersOf(node)[0]!;
      const log = await logUntilExit(node, '.wal', () => put(other, 'stalled'));
      expect(log).toMatch(/is degraded: disk stalled.*failed: disk stalled: no progress for 8000 ms/s);

      // A supervisor restarts it on the same disk.
      stall(node, node.dataDir);
      const before = cluster.logOf(node).length;
      cluster.startNode(node);
      await cluster.whenExited(node);
      expect(cluster.logOf(node).slice(before)).toContain('failed: disk stalled');
      expect(await status(other)).toMatchObject({ exit: 1, err: expect.stringContaining('disk stalled') });
    });

    it('is reported and ends if it is idle and its whole file system hangs', async () => {
      const node = cluster.node('n2');
      expect(await logUntilExit(node, node.dataDir, () => untilStalled(node))).toContain('failed: disk stalled');
    });

    it('ends if its event loop hangs in a sync', async () => {
      const log = await logUntilExit(cluster.node('n3'), 'node.json', () => cluster.join('n4'));
      expect(log).toContain('blocked for 8000 ms, probably by a stalled disk');
    });
  });
});
