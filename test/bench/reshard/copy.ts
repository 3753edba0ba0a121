/** Measures how fast rows move: a fast merge and a restore, without clients. */
import { join } from 'node:path';
import type { LocalCluster } from '../../e2e/support/local-cluster.ts';
import { measureCli } from '../../e2e/support/measured-cli.ts';
import { buildIn, withCluster } from '../support/cluster.ts';
import { figure, print, seconds, times } from '../support/output.ts';
import { counting, cpuTimeMs, pidOf, whenIdle } from '../support/process-usage.ts';
import { fill } from '../support/workload.ts';
import { movedKeys, reshard, type Subject } from './changes.ts';

export interface CopySetup {
  readonly keys: number;
  /** A built checkout. Default: this one. */
  readonly checkout?: string | undefined;
}

type Figures = Record<string, number>;

const pidsOf = ({ nodes }: LocalCluster): number[] => nodes.map(pidOf);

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
  const { keys, checkout } = setup;
  console.log(`\nCopy: ${checkout ?? 'this build'}, ${figure(keys)} keys`);
  return withCluster({ shards: 2, ...(checkout && buildIn(checkout)) }, async (cluster, client) => {
    const subject = { cluster, client };
    await fill(cluster, keys);
    const figures = { ...(await fastMerge(subject)), ...(await restore(subject, setup)) };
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
