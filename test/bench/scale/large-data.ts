/** Loads three nodes with more data than their memory setting, then uses, restarts, rebuilds and verifies it. */
import { rmSync } from 'node:fs';
import type { QuorateClient } from '../../../src/kv/client/index.js';
import { type LocalCluster, until } from '../../e2e/support/local-cluster.js';
import { assertRunning, diskBytes, isFullyReplicated, waitFor, withCluster } from '../support/cluster.js';
import { runLoad } from '../support/http-load.js';
import { figure, mib, print, printLoad, seconds, stopwatch } from '../support/output.js';
import { pidOf, watchMemory } from '../support/process-usage.js';
import { fill, READ_SHARES, uniformLoad } from '../support/workload.js';

const PROGRESS_LINES = 10;
const READY_MS = 1_800_000;
/** The highest rate that the API accepts. */
const VERIFY_MIB_PER_S = 1_024;

interface Options {
  readonly keys: number;
  readonly shards: number;
  readonly memoryBytes: number;
  readonly durationMs: number;
}

type Step = (cluster: LocalCluster, client: QuorateClient, options: Options) => Promise<void>;

/** Prints how long the work took, and what each node needed for it. */
async function observe(title: string, cluster: LocalCluster, work: () => Promise<unknown>): Promise<void> {
  console.log(title);
  const elapsedMs = stopwatch();
  const peaks = [...(await watchMemory(cluster.nodes.map(pidOf), work)).peaks.values()];
  print('time', seconds(elapsedMs()));
  print('peak resident memory', ...peaks.map(({ residentBytes }) => mib(residentBytes)));
  print('the same without mapped files', ...peaks.map(({ ownBytes }) => mib(ownBytes)));
  print('disk, with the log', ...cluster.nodes.map(diskBytes).map(mib));
}

async function load(cluster: LocalCluster, keys: number): Promise<void> {
  const stride = Math.ceil(keys / PROGRESS_LINES);
  for (let first = 0; first < keys; first += stride) {
    const [end, elapsedMs] = [Math.min(first + stride, keys), stopwatch()];
    await fill(cluster, end, first);
    print(`${figure(end)} keys`, `${figure((1000 * (end - first)) / elapsedMs())} keys/s`);
  }
}

async function whenRecovered(cluster: LocalCluster, client: QuorateClient): Promise<void> {
  for (const node of cluster.nodes) {
    // `whenReady` would start a crashed node again.
    assertRunning(cluster);
    await cluster.whenReady(node, READY_MS);
  }
  await waitFor('all replicas', async () => {
    assertRunning(cluster);
    const view = await client.cluster();
    return isFullyReplicated(view) && view.nodes.every(({ state }) => state === 'healthy');
  });
  await client.listPage({ limit: 1 });
}

const STEPS = {
  throughput: (cluster, _, { keys, durationMs }) =>
    observe('Single requests for uniformly random keys', cluster, async () => {
      for (const [name, readShare] of Object.entries(READ_SHARES)) {
        printLoad(name, await runLoad(uniformLoad(cluster, keys, readShare), durationMs, durationMs / 3));
      }
    }),

  async restart(cluster, client) {
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    for (const node of cluster.nodes) cluster.startNode(node);
    await observe('Restart of all nodes after SIGKILL', cluster, () => whenRecovered(cluster, client));
  },

  async rebuild(cluster, client) {
    const node = cluster.node('n3');
    await cluster.kill(node);
    rmSync(node.dataDir, { recursive: true });
    await until(`${node.id} to be replaceable`, 60_000, () => client.replaceNode(node.id), 500);
    cluster.startNode(node);
    await observe(`Rebuild of ${node.id} from an empty disk`, cluster, () => whenRecovered(cluster, client));
  },

  verify: (cluster, client, { keys }) =>
    observe('Verification', cluster, async () => {
      const { id } = await client.verify({ mibPerS: VERIFY_MIB_PER_S });
      const status = () => client.request('GET /v1/admin/verify/{id}', { id });
      await waitFor('the verification', async () => (await status()).state !== 'running');
      const { result, shards } = await status();
      const copies = shards.flatMap(({ replicas }) => replicas).reduce((sum, replica) => sum + (replica.keys ?? 0), 0);
      print('result', `${result}`, `${copies} keys on all replicas`);
      if (result !== 'clean' || copies !== keys * cluster.nodes.length) {
        throw new Error(`verification failed: ${JSON.stringify(shards)}`);
      }
    }),
} satisfies Record<string, Step>;

export const STEP_NAMES = Object.keys(STEPS) as (keyof typeof STEPS)[];

export async function measureLargeData(steps: typeof STEP_NAMES, options: Options): Promise<void> {
  const { keys, shards, memoryBytes } = options;
  await withCluster({ shards, config: { memory: memoryBytes } }, async (cluster, client) => {
    await observe(`Load in key order into ${shards} shards, ${mib(memoryBytes)} per node`, cluster, () =>
      load(cluster, keys),
    );
    for (const step of steps) await STEPS[step](cluster, client, options);
  });
  console.log('No node crashed.');
}
