/** Measures how fast rows move: a merge and a cleanup beside clients, and a merge and a restore without them. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LocalCluster } from '../../e2e/support/local-cluster.js';
import { measureCli } from '../../e2e/support/measured-cli.js';
import { buildIn, withCluster } from '../support/cluster.js';
import { type Load, withLoad } from '../support/http-load.js';
import { figure, print, printLoad, seconds, stopwatch, times } from '../support/output.js';
import { counting, cpuTimeMs, eventLoopMs, pidOf, whenIdle } from '../support/process-usage.js';
import { fill, scheduled, uniformLoad } from '../support/workload.js';
import { cleanUp, reshard, type Subject } from './changes.js';

export interface CopySetup {
  readonly keys: number;
  /** Requests per second. */
  readonly rate: number;
  readonly restMs: number;
  /** A built checkout. Default: this one. */
  readonly checkout?: string | undefined;
}

type Figures = Record<string, number>;

const pidsOf = ({ nodes }: LocalCluster): number[] => nodes.map(pidOf);

async function movedKeys({ client }: Subject, id: string): Promise<number> {
  return (await client.admin.planReceipts(id)).reduce((sum, { keys }) => sum + keys, 0);
}

/** Merges two shards and splits the result again. The event loops' CPU time at rest is not counted. */
async function besideClients(subject: Subject, load: Load, restMs: number): Promise<Figures> {
  const pids = pidsOf(subject.cluster);
  // The throttle learns the latency at rest meanwhile.
  await sleep(restMs / 2);
  const restCpuMs = counting(pids, eventLoopMs);
  printLoad('clients at rest', await load.measure(sleep(restMs)));
  const restShare = restCpuMs() / restMs;

  const cpuMs = counting(pids, eventLoopMs);
  const merging = reshard(subject, 1);
  const duringMerge = await load.measure(merging);
  const { id, tookMs } = await merging;
  const extraCpuMs = cpuMs() - restShare * tookMs;
  const keys = await movedKeys(subject, id);
  printLoad('clients during the merge', duringMerge);

  await sleep(restMs / 2);
  const split = await reshard(subject, 2);
  const cleanupMs = stopwatch();
  const duringCleanup = await load.measure(cleanUp(subject, split.id));
  printLoad('clients during the cleanup', duringCleanup);
  return {
    'merge, keys/s': (1_000 * keys) / tookMs,
    'merge, p99 in ms': duringMerge.p99Ms,
    'merge, event loop µs per key': (1_000 * extraCpuMs) / keys,
    'cleanup, seconds': cleanupMs() / 1_000,
    'cleanup, p99 in ms': duringCleanup.p99Ms,
  };
}

async function fastMerge(subject: Subject): Promise<Figures> {
  const pids = pidsOf(subject.cluster);
  await whenIdle(pids, 30_000);
  const cpuMs = counting(pids, cpuTimeMs);
  const { id, tookMs } = await reshard(subject, 1, { fast: true });
  const keys = await movedKeys(subject, id);
  return { 'fast merge, keys/s': (1_000 * keys) / tookMs, 'fast merge, CPU µs per key': (1_000 * cpuMs()) / keys };
}

/** Both builds are driven by this build's command. */
async function restore({ cluster }: Subject, { keys, checkout }: CopySetup): Promise<Figures> {
  const target = join(cluster.dir, 'backup');
  await measureCli(['backup', 'create', target], cluster.environment);
  await whenIdle(pidsOf(cluster), 30_000);
  return withCluster({ shards: 2, ...(checkout && buildIn(checkout)) }, async ({ environment }) => {
    const { elapsedMs } = await measureCli(['restore', target], environment);
    print('restored', seconds(elapsedMs));
    return { 'restore, keys/s': (1_000 * keys) / elapsedMs };
  });
}

function measureBuild(setup: CopySetup): Promise<Figures> {
  const { keys, rate, restMs, checkout } = setup;
  console.log(`\nCopy: ${checkout ?? 'this build'}, ${figure(keys)} keys, ${rate} requests/s`);
  return withCluster({ shards: 2, ...(checkout && buildIn(checkout)) }, async (cluster, client) => {
    const subject = { cluster, client };
    await fill(cluster, keys);
    await whenIdle(pidsOf(cluster), 60_000);
    const requests = scheduled(uniformLoad(cluster, keys), rate);
    const figures = await withLoad(requests, (load) => besideClients(subject, load, restMs));
    Object.assign(figures, await fastMerge(subject), await restore(subject, setup));
    for (const [name, value] of Object.entries(figures)) print(name, figure(value));
    return figures;
  });
}

/** @param baseline a built checkout to compare with */
export async function measureCopy(setup: CopySetup, baseline: string | undefined): Promise<void> {
  const figures = await measureBuild(setup);
  if (baseline === undefined) return;
  const reference = await measureBuild({ ...setup, checkout: baseline });
  console.log('\nAgainst the baseline');
  for (const [name, value] of Object.entries(figures))
    print(name, `${figure(value)} / ${figure(reference[name]!)}`, times(value / reference[name]!));
}
