/** Real nodes with full disks reject writes, keep serving reads, and recover when data is removed. */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomBytes, randomUUID } from 'node:crypto';
import { statfsSync, writeFileSync } from 'node:fs';
import { afterEach, describe, expect, it } from 'vitest';
import { LocalCluster, until } from './support/local-cluster.js';
import { MAY_MOUNT } from './support/mounts.js';
import { logMeasurement } from './support/report.js';

let holder: ChildProcess | null = null;
let cluster: LocalCluster | null = null;
afterEach(async () => {
  await cluster?.close();
  holder?.kill('SIGKILL');
  holder = null;
});

/** Starts nodes on tmpfs mounts, in a mount namespace that a helper process keeps alive. */
function onSmallDisks(sizeMib: number): Promise<LocalCluster> {
  const directories: string[] = [];
  return LocalCluster.start({
    nodes: 3,
    shards: 2,
    prepare: ({ dataDir }) => void directories.push(dataDir),
    launch: () => {
      const mounted = `${directories[0]}/../mounted`;
      const mounts = directories
        .map((directory) => `mount -t tmpfs -o size=${sizeMib}m disk ${directory}`)
        .join(' && ');
      holder ??= spawn('unshare', ['-m', 'sh', '-c', `${mounts} && touch ${mounted} && exec sleep 1000`]);
      const enter = `until [ -e ${mounted} ]; do sleep 0.05; done; exec nsenter -m -t ${holder.pid} "$@"`;
      return { prefix: ['sh', '-c', enter, 'sh'] };
    },
  });
}

/** The path of a node's disk from outside the namespace. */
const diskOf = (dataDir: string): string => `/proc/${holder!.pid}/root${dataDir}`;

it.skipIf(!MAY_MOUNT)(
  'serves reads and survives restarts when all disks are full',
  {
    timeout: 150_000,
  },
  async () => {
    cluster = await onSmallDisks(64);
    const [first] = cluster.nodes;
    const put = async (key: string, bytes: number): Promise<number> => {
      const signal = AbortSignal.timeout(8_000);
      const request = fetch(`${first!.http}/v1/kv/${key}?timeout=3s`, {
        method: 'PUT',
        body: randomBytes(bytes),
        signal,
      });
      // A write that blocks on disk space counts as rejected.
      return request.then(
        ({ status }) => status,
        (error: Error) => (error.name === 'TimeoutError' ? 503 : Promise.reject(error)),
      );
    };
    expect(await put('before', 100)).toBe(201);
    for (const { dataDir } of cluster.nodes) writeFileSync(`${diskOf(dataDir)}/other`, Buffer.alloc(44 * 2 ** 20));
    await until('a rejected write', 90_000, async () => (await put(randomUUID(), 200_000)) === 503);
    const read = async (http: string): Promise<number> => (await fetch(`${http}/v1/kv/before`)).status;
    const everywhere = (): Promise<number[]> => Promise.all(cluster!.nodes.map(({ http }) => read(http)));
    expect(await everywhere()).toEqual([200, 200, 200]);
    expect(cluster.running).toHaveLength(3);
    // Restarting every node includes every shard leader.
    for (const node of cluster.nodes) {
      expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
      await cluster.whenReady(node);
      expect(await everywhere()).toEqual([200, 200, 200]);
    }
  },
);

const DISK_MIB = Number(process.env['QUORATE_E2E_DISK_MIB'] ?? 256);

describe.skipIf(!MAY_MOUNT)('disks filled with large values', { timeout: 800 * DISK_MIB }, () => {
  const VALUE_BYTES = 256 * 1024;

  async function send(method: string, key: string, body: Buffer | null = null): Promise<number> {
    const response = await fetch(`${cluster!.endpoints[0]}/v1/kv/${key}`, { method, body });
    await response.arrayBuffer();
    return response.status;
  }

  const usedMib = (): number[] =>
    cluster!.nodes.map(({ dataDir }) => {
      const { blocks, bavail, bsize } = statfsSync(diskOf(dataDir));
      return Math.round(((blocks - bavail) * bsize) / 2 ** 20);
    });

  it('accept writes within a minute of deleting the values, and become empty across a crash', async () => {
    cluster = await onSmallDisks(DISK_MIB);
    let count = 0;
    let status = 201;
    while (status === 201) status = await send('PUT', `k${count++}`, randomBytes(VALUE_BYTES));
    expect(status).toBe(503);
    const full = usedMib();
    for (let i = 0; i < count - 1; i++) expect(await send('DELETE', `k${i}`)).toBe(200);
    const deletedMs = performance.now();
    await until('a write', 60_000, async () => (await send('PUT', 'after', Buffer.from('x'))) === 201);
    const resumedMs = Math.round(performance.now() - deletedMs);
    expect(cluster.running).toHaveLength(3);
    await cluster.kill(cluster.node('n2'));
    await cluster.whenReady(cluster.node('n2'));
    await until('empty disks', 90_000, async () => {
      expect(Math.max(...usedMib())).toBeLessThan(16);
      return true;
    });
    const emptyMs = Math.round(performance.now() - deletedMs);
    logMeasurement('MiB on full disks', { count, full, after: usedMib(), resumedMs, emptyMs });
  });
});
