/** Starts clusters for benchmarks, and waits for them without disturbing the measurement. */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { type ClusterView, QuorateClient } from '../../../src/kv/client/index.ts';
import { LocalCluster, type LocalClusterOptions, type LocalNode, until } from '../../e2e/support/local-cluster.ts';
import { stopwatch } from './output.ts';

/** Verifying 10 GiB while clients run takes about an hour on two cores. */
const WAIT_MS = 3 * 3_600_000;

/** Options that run the build in another checkout. */
export function buildIn(checkout: string): LocalClusterOptions {
  const main = resolve(checkout, 'dist/kv/cli/main.js');
  if (!existsSync(main)) throw new Error(`${checkout} is not a built checkout: ${main} is missing`);
  return { launch: () => ({ main }) };
}

/** Runs `work` on a new cluster. If it fails or a node has exited, prints the ends of the logs and rejects. */
export async function withCluster<T>(
  options: LocalClusterOptions,
  work: (cluster: LocalCluster, client: QuorateClient) => Promise<T>,
): Promise<T> {
  const cluster = await LocalCluster.start(options);
  const client = new QuorateClient({ endpoints: cluster.endpoints, timeoutMs: 60_000 });
  try {
    const result = await work(cluster, client);
    assertRunning(cluster);
    return result;
  } catch (error) {
    for (const node of cluster.nodes) console.error(cluster.logOf(node).split('\n').slice(-20).join('\n'));
    throw error;
  } finally {
    client.close();
    await cluster.close();
  }
}

export function assertRunning({ nodes }: LocalCluster): void {
  for (const node of nodes) if (node.process === null) throw new Error(`${node.id} has crashed`);
}

/** Whether every shard has three healthy voters and no other member. */
export const isFullyReplicated = ({ shards }: ClusterView): boolean =>
  shards.every(
    ({ members }) => members.length === 3 && members.every(({ role, state }) => state === 'ok' && role !== 'learner'),
  );

/**
 * Polls until `probe` returns true, and rejects if it throws. The interval is 2% of the time waited, which is precise
 * for short waits and adds little load to long ones.
 */
export async function waitFor(what: string, probe: () => Promise<boolean>): Promise<void> {
  const elapsedMs = stopwatch();
  while (!(await probe())) {
    if (elapsedMs() > WAIT_MS) throw new Error(`timed out waiting for ${what}`);
    await sleep(Math.max(25, elapsedMs() / 50));
  }
}

/** Waits until all nodes are ready and healthy, and every shard has its three voters. */
export async function whenRecovered(cluster: LocalCluster, client: QuorateClient): Promise<void> {
  for (const node of cluster.nodes) {
    // `whenReady` would start a crashed node again.
    assertRunning(cluster);
    await cluster.whenReady(node, WAIT_MS);
  }
  await waitFor('all replicas', async () => {
    assertRunning(cluster);
    const view = await client.admin.cluster();
    return isFullyReplicated(view) && view.nodes.every(({ state }) => state === 'healthy');
  });
  await client.listPage({ limit: 1 });
}

/** Kills a node, deletes its data, and lets it return under its ID. Does not start it. */
export async function wipe(cluster: LocalCluster, client: QuorateClient, node: LocalNode): Promise<void> {
  await cluster.kill(node);
  await rm(node.dataDir, { recursive: true });
  await until(`${node.id} to be replaceable`, 60_000, () => client.admin.replaceNode(node.id), 500);
}

/** The size of a node's files. */
export const diskBytes = ({ dataDir }: LocalNode): number => fileBytes(dataDir);

/** The size of the files below `dir` whose paths end with `suffix`. Tables that a split has hard-linked count once. */
export function fileBytes(dir: string, suffix = ''): number {
  const sizes = new Map<number, number>();
  const visit = (path: string): void => {
    try {
      const stats = statSync(path);
      if (stats.isDirectory()) for (const name of readdirSync(path)) visit(join(path, name));
      else if (path.endsWith(suffix)) sizes.set(stats.ino, stats.size);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  };
  visit(dir);
  return [...sizes.values()].reduce((sum, bytes) => sum + bytes, 0);
}
