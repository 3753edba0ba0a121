/** Real nodes with full disks reject writes and keep serving reads. */
import { type ChildProcess, spawn } from 'node:child_process';
import { afterEach, expect, it } from 'vitest';
import { LocalCluster } from './support/local-cluster.js';
import { MAY_MOUNT } from './support/mounts.js';

let holder: ChildProcess | null = null;
let cluster: LocalCluster | null = null;
afterEach(async () => {
  await cluster?.close();
  holder?.kill('SIGKILL');
});

/** Starts nodes on 64 MiB tmpfs mounts, in a mount namespace that a helper process keeps alive. */
function onSmallDisks(): Promise<LocalCluster> {
  const directories: string[] = [];
  return LocalCluster.start({
    nodes: 3,
    shards: 2,
    prepare: ({ dataDir }) => void directories.push(dataDir),
    launch: () => {
      const mounted = `${directories[0]}/../mounted`;
      const mounts = directories.map((directory) => `mount -t tmpfs -o size=64m disk ${directory}`).join(' && ');
      holder ??= spawn('unshare', ['-m', 'sh', '-c', `${mounts} && touch ${mounted} && exec sleep 1000`]);
      const enter = `until [ -e ${mounted} ]; do sleep 0.05; done; exec nsenter -m -t ${holder.pid} "$@"`;
      return { prefix: ['sh', '-c', enter, 'sh'] };
    },
  });
}

it.skipIf(!MAY_MOUNT)(
  'serves reads and survives restarts when all disks are full',
  {
    timeout: 150_000,
  },
  async () => {
    cluster = await onSmallDisks();
    const [first] = cluster.nodes;
    const put = async (key: string, bytes: number): Promise<number> => {
      const signal = AbortSignal.timeout(8_000);
      const request = fetch(`${first!.http}/v1/kv/${key}`, { method: 'PUT', body: Buffer.alloc(bytes, 1), signal });
      // A write that blocks on disk space counts as rejected.
      return request.then(
        ({ status }) => status,
        (error: Error) => (error.name === 'TimeoutError' ? 503 : Promise.reject(error)),
      );
    };
    expect(await put('before', 100)).toBe(201);
    // Large values first, then small ones to fill the rest.
    for (let i = 0, refused = 0; refused < 8; i++)
      if ((await put(`k${i}`, i < 45 ? 1_000_000 : 10_000)) !== 201) refused++;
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
