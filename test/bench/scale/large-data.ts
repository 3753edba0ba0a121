/**
 * Loads three nodes with more data than their memory setting. While clients run, it then splits the shards, rebuilds a
 * node, adds another, restarts all and verifies the data.
 */

import { tmpdir } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { statVolumeBlocking } from '../../../src/file-system.ts';
import { addNodes, cleanUp, reshard, type Subject } from '../reshard/changes.ts';
import { assertRunning, diskBytes, fileBytes, waitFor, whenRecovered, wipe, withCluster } from '../support/cluster.ts';
import { runLoad } from '../support/http-load.ts';
import { figure, mib, print, printLoad, seconds, stopwatch } from '../support/output.ts';
import { ioOf, pidOf, watchMemory } from '../support/process-usage.ts';
import { fill, READ_SHARES, uniformLoad } from '../support/workload.ts';
import { RecordingClients, type Workload } from './recording-clients.ts';

const PROGRESS_LINES = 10;
const REPLICAS = 3;
/** The highest rate that the API accepts. */
const VERIFY_MIB_PER_S = 1_024;
/** The key, its metadata and its watch history. */
const KEY_OVERHEAD_BYTES = 128;
/** For the logs and reserves of all nodes, and for the clients' writes. */
const SPARE_DISK_BYTES = 5 * 2 ** 30;

interface Options extends Workload {
  readonly shards: number;
  readonly memoryBytes: number;
  readonly durationMs: number;
}

interface Run extends Subject, Options {
  readonly clients: RecordingClients;
}

interface Step {
  readonly title: string;
  /** Stops and starts processes. The clients' figures include it, and the step's time does not. */
  readonly prepare?: (run: Run) => Promise<unknown>;
  readonly work: (run: Run) => Promise<unknown>;
  /** The step sends requests of its own, so the recording clients do not run. */
  readonly hasOwnLoad?: boolean;
}

/** Makes the process exit with 1, but lets the run continue, since its other results are still of use. */
function fail(reason: string): void {
  console.error(`FAILED: ${reason}`);
  process.exitCode = 1;
}

function freeDiskBytes(): number {
  return statVolumeBlocking(tmpdir()).freeBytes;
}

/** Returns the requested number of keys, or as many as fit. A split can double the files until it is cleaned up. */
function keysThatFit({ keys, valueBytes }: Options): number {
  const freeBytes = freeDiskBytes();
  const maxKeys = Math.floor((freeBytes - SPARE_DISK_BYTES) / (2 * REPLICAS * (valueBytes + KEY_OVERHEAD_BYTES)));
  if (keys <= maxKeys) return keys;
  const shortage = `${tmpdir()} has ${mib(freeBytes)} free, too little for ${mib(keys * valueBytes)} per node`;
  if (maxKeys < 1) throw new Error(shortage);
  console.log(`${shortage}. Using the largest size that fits: ${mib(maxKeys * valueBytes)}.`);
  return maxKeys;
}

/** Runs a step, and prints how long it took, what the clients saw, and what each node needed. */
async function observe({ title, prepare, work, hasOwnLoad }: Step, run: Run): Promise<void> {
  const { cluster, clients, memoryBytes } = run;
  console.log(title);
  // Listing the nodes' files every second would delay the clients, so the peak comes from the file system.
  let minFreeBytes = freeDiskBytes();
  const sampler = setInterval(() => {
    minFreeBytes = Math.min(minFreeBytes, freeDiskBytes());
  }, 1_000).unref();
  const measure = async (): Promise<void> => {
    await prepare?.(run);
    const elapsedMs = stopwatch();
    const peaks = [...(await watchMemory(cluster.nodes.map(pidOf), () => work(run))).peaks.values()];
    print('time', seconds(elapsedMs()));
    print('peak resident memory', ...peaks.map(({ residentBytes }) => mib(residentBytes)));
    print('the same without mapped files', ...peaks.map(({ ownBytes }) => mib(ownBytes)));
    if (peaks.some(({ residentBytes }) => residentBytes > memoryBytes)) fail('a node exceeded its memory setting');
  };
  clients.endpoints = cluster.endpoints;
  if (hasOwnLoad) await measure();
  else {
    const { p99Ms, maxMs, requests, errors, failures } = await clients.during(measure);
    const causes = [...failures].map(([code, count]) => `${code} ${count}`);
    print(
      'clients',
      `p99 ${figure(p99Ms)} ms`,
      `max ${figure(maxMs)} ms`,
      `failed ${errors} of ${requests + errors}`,
      ...causes,
    );
  }
  clearInterval(sampler);
  const sizes = cluster.nodes.map(diskBytes);
  const freedBytes = Math.max(0, freeDiskBytes() - minFreeBytes);
  print('disk at the end, with the log', ...sizes.map(mib));
  print('peak disk of all nodes', mib(sizes.reduce((sum, bytes) => sum + bytes) + freedBytes));
  assertRunning(cluster);
}

const LOAD: Step = {
  title: 'Load in batches, in key order',
  hasOwnLoad: true,
  async work({ cluster, keys, valueBytes }) {
    const stride = Math.ceil(keys / PROGRESS_LINES);
    for (let first = 0; first < keys; first += stride) {
      const [end, elapsedMs] = [Math.min(first + stride, keys), stopwatch()];
      await fill(cluster, end, first, valueBytes);
      const perSecond = (1000 * (end - first)) / elapsedMs();
      print(`${figure(end)} keys`, `${figure(perSecond)} keys/s`, `${mib(perSecond * valueBytes)}/s`);
    }
  },
};

const STEPS = {
  throughput: {
    title: 'Single requests for uniformly random keys',
    hasOwnLoad: true,
    async work({ cluster, keys, valueBytes, durationMs }) {
      for (const [name, readShare] of Object.entries(READ_SHARES)) {
        printLoad(name, await runLoad(uniformLoad(cluster, keys, readShare, valueBytes), durationMs, durationMs / 3));
      }
    },
  },

  clients: { title: 'The clients alone', work: ({ durationMs }) => sleep(durationMs) },

  split: {
    title: 'Split of every shard, with its cleanup at full speed',
    async work(run) {
      const { id } = await reshard(run, 2 * run.shards);
      // Where all nodes share two cores, the latency target leaves the cleanup so little time that it takes an hour.
      await run.client.admin.request('PUT /v1/admin/reshard/{id}/speed', { id, fast: true });
      await cleanUp(run, id);
    },
  },

  // Before the fourth node, which would otherwise receive the lost replicas in place of n3.
  rebuild: {
    title: 'Rebuild of n3 from an empty disk, after SIGKILL',
    async prepare({ cluster, client, clients }) {
      const node = cluster.node('n3');
      clients.endpoints = cluster.endpoints.filter((endpoint) => endpoint !== node.http);
      await wipe(cluster, client, node);
      cluster.startNode(node);
    },
    async work({ cluster, client }) {
      const node = cluster.node('n3');
      await whenRecovered(cluster, client);
      print('written', mib(ioOf(pidOf(node)).writtenBytes), `tables ${mib(fileBytes(node.dataDir, '.ldb'))}`);
    },
  },

  add: { title: 'A fourth node', prepare: ({ cluster }) => cluster.join('n4'), work: (run) => addNodes(run, 4) },

  stop: {
    title: 'Restart of n1 after SIGTERM',
    async prepare({ cluster, clients }) {
      const [node, elapsedMs] = [cluster.node('n1'), stopwatch()];
      clients.endpoints = cluster.endpoints.filter((endpoint) => endpoint !== node.http);
      await cluster.kill(node, 'SIGTERM');
      print('stop', seconds(elapsedMs()));
      cluster.startNode(node);
    },
    async work({ cluster, client }) {
      const node = cluster.node('n1');
      await whenRecovered(cluster, client);
      print('read', mib(ioOf(pidOf(node)).readBytes), `tables ${mib(fileBytes(node.dataDir, '.ldb'))}`);
    },
  },

  restart: {
    title: 'Restart of all nodes at once, after SIGKILL',
    async prepare({ cluster, clients }) {
      // The writes most at risk are those acknowledged just before the kill.
      const before = clients.acknowledged;
      await waitFor('acknowledged writes', async () => clients.acknowledged > before);
      assertRunning(cluster);
      await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
      for (const node of cluster.nodes) cluster.startNode(node);
    },
    async work({ cluster, client }) {
      await whenRecovered(cluster, client);
      print('read', ...cluster.nodes.map((node) => mib(ioOf(pidOf(node)).readBytes)));
    },
  },

  verify: {
    title: 'Verification',
    async work({ client, keys }) {
      const { id } = await client.admin.verify({ mibPerS: VERIFY_MIB_PER_S });
      const status = () => client.admin.request('GET /v1/admin/verify/{id}', { id });
      await waitFor('the verification', async () => (await status()).state !== 'running');
      const { result, shards } = await status();
      const copies = shards.flatMap(({ replicas }) => replicas).reduce((sum, replica) => sum + (replica.keys ?? 0), 0);
      print('result', `${result}`, `${copies} keys on all replicas`);
      if (result !== 'clean' || copies < keys * REPLICAS) fail(`verification: ${JSON.stringify(shards)}`);
    },
  },
} satisfies Record<string, Step>;

const READ_BACK: Step = {
  title: "Reading back the clients' writes",
  hasOwnLoad: true,
  async work({ client, clients, keys }) {
    const { acknowledged, stored } = await clients.readBack();
    print('acknowledged writes', String(acknowledged), `lost ${clients.lost.size}`);
    if (clients.lost.size > 0) fail(`writes were lost, such as ${[...clients.lost].slice(0, 10).join(', ')}`);
    let total = Number.NaN;
    await waitFor('a key count from every leader', async () => {
      total = (await client.admin.cluster()).shards.reduce((sum, shard) => sum + (shard.keys ?? Number.NaN), 0);
      return !Number.isNaN(total);
    });
    if (total !== keys + stored) fail(`the shards hold ${total} keys instead of ${keys + stored}`);
  },
};

export const STEP_NAMES = Object.keys(STEPS) as (keyof typeof STEPS)[];

export async function measureLargeData(steps: typeof STEP_NAMES, requested: Options): Promise<void> {
  const options = { ...requested, keys: keysThatFit(requested) };
  const { keys, valueBytes, shards, memoryBytes, rate } = options;
  console.log(
    `${figure(keys)} values of ${valueBytes} bytes (${mib(keys * valueBytes)} per node) in ${shards} shards,`,
    `${memoryBytes / 2 ** 20} MiB of memory per node, clients at ${rate} requests/s`,
  );
  await withCluster({ shards, config: { memory: memoryBytes } }, async (cluster, client) => {
    const run = { ...options, cluster, client, clients: new RecordingClients(cluster.endpoints, options) };
    for (const step of [LOAD, ...steps.map((name) => STEPS[name]), READ_BACK]) await observe(step, run);
  });
  console.log(
    process.exitCode ? 'The run failed; see above.' : 'No write was lost, and no node crashed or exceeded its memory.',
  );
}
