/** The testbed on real processes, with default settings. */
import { appendFileSync, cpSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { LocalCluster, type LocalNode } from '../../e2e/support/local-cluster.ts';
import { figure, mib, print, stopwatch } from '../support/output.ts';
import { cpuTimeMs, memoryOf, pidOf } from '../support/process-usage.ts';
import { type Testbed, zoneOf } from './testbed.ts';

/** Starting a process takes about a second of CPU, which on a host of its own would not be taken from the other nodes. */
const START_INTERVAL_MS = 1_000;

/** Prints the mean CPU and memory use of the nodes that run at the end of `work`. */
async function printUsage(cluster: LocalCluster, work: () => Promise<void>): Promise<void> {
  const beforeMs = new Map(cluster.running.map(pidOf).map((pid) => [pid, cpuTimeMs(pid)]));
  const elapsedMs = stopwatch();
  await work();
  const pids = cluster.running.map(pidOf);
  const mean = (of: (pid: number) => number): number => pids.reduce((sum, pid) => sum + of(pid), 0) / pids.length;
  const share = mean((pid) => cpuTimeMs(pid) - (beforeMs.get(pid) ?? 0)) / elapsedMs();
  print('per node', `${figure(100 * share)}% of a core`, mib(mean((pid) => memoryOf(pid).residentBytes)));
}

/** Runs `work` on a new cluster. Afterwards, copies the nodes' logs to `logDir`, if it is given. */
export async function withProcesses<T>(
  { shards, logDir }: { readonly shards: number; readonly logDir: string | undefined },
  work: (bed: Testbed) => Promise<T>,
): Promise<T> {
  const prepare = ({ id, configFile }: LocalNode) => appendFileSync(configFile, `labels: { zone: ${zoneOf(id)} }\n`);
  const cluster = await LocalCluster.start({ shards, prepare });
  try {
    return await work({
      admin: cluster.connect({ timeoutMs: 60_000, direct: false }),
      nowMs: () => performance.now(),
      sleep,
      random: Math.random,
      async start(id) {
        if (cluster.nodes.some((node) => node.id === id)) cluster.startNode(cluster.node(id));
        else await cluster.join(id);
        await sleep(START_INTERVAL_MS);
      },
      kill: async (id) => void (await cluster.kill(cluster.node(id))),
      request: async (id, path, body) =>
        rawRequest(cluster.node(id).http, path, body === undefined ? {} : { method: 'PUT', body }),
      measure: (_step, run) => printUsage(cluster, run),
    });
  } finally {
    if (logDir !== undefined) for (const { id, logFile } of cluster.nodes) cpSync(logFile, join(logDir, `${id}.log`));
    await cluster.close();
  }
}
