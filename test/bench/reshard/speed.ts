/** Measures how fast the throttle lets a plan or its cleanup go beside clients, and what the clients notice. */
import { setTimeout as sleep } from 'node:timers/promises';
import { buildIn, withCluster } from '../support/cluster.js';
import { type Load, withLoad } from '../support/http-load.js';
import { figure, print, printLoad, stopwatch, times } from '../support/output.js';
import { pidOf, whenIdle } from '../support/process-usage.js';
import { fill, scheduled, uniformLoad } from '../support/workload.js';
import { cleanUp, movedKeys, reshard, type Subject } from './changes.js';

interface SpeedCase {
  readonly shards: readonly [before: number, after: number];
  /** Requests per second. Null for as many as the cluster serves. */
  readonly rate: number | null;
  /** Measures the cleanup instead of the plan. */
  readonly isCleanup?: true;
}

export const SPEED_CASES = {
  merge: { shards: [2, 1], rate: 200 },
  grow: { shards: [3, 4], rate: 200 },
  cleanup: { shards: [1, 2], rate: 200, isCleanup: true },
  busy: { shards: [2, 1], rate: 1_000 },
  saturated: { shards: [2, 1], rate: null },
} as const satisfies Record<string, SpeedCase>;

export interface SpeedSetup {
  readonly keys: number;
  readonly restMs: number;
  /** A built checkout. Default: this one. */
  readonly checkout?: string | undefined;
}

type Figures = Record<string, number>;

async function measureChange(subject: Subject, load: Load, speedCase: SpeedCase, restMs: number): Promise<Figures> {
  await sleep(restMs / 2);
  const rest = await load.measure(sleep(restMs));
  printLoad('clients at rest', rest);
  const plan = reshard(subject, speedCase.shards[1]);
  if (speedCase.isCleanup) await plan;
  const elapsedMs = stopwatch();
  const ended = plan.then(({ id }) => speedCase.isCleanup && cleanUp(subject, id)).then(elapsedMs);
  const during = await load.measure(ended);
  printLoad('clients meanwhile', during);
  if (load.errors > 0) throw new Error(`${load.errors} requests failed`);
  return {
    'keys/s': (1_000 * (await movedKeys(subject, (await plan).id))) / (await ended),
    'p99 in ms': during.p99Ms,
    'requests/s, % of those at rest': (100 * during.perSecond) / rest.perSecond,
  };
}

function measureBuild(name: keyof typeof SPEED_CASES, { keys, restMs, checkout }: SpeedSetup): Promise<Figures> {
  const { shards, rate } = SPEED_CASES[name];
  const clients = rate === null ? 'saturating clients' : `${figure(rate)} requests/s`;
  console.log(`\nSpeed, ${name}: ${checkout ?? 'this build'}, ${figure(keys)} keys, ${clients}`);
  return withCluster({ shards: shards[0], ...(checkout && buildIn(checkout)) }, async (cluster, client) => {
    await fill(cluster, keys);
    await whenIdle(cluster.nodes.map(pidOf), 60_000);
    const requests = uniformLoad(cluster, keys);
    const figures = await withLoad(rate === null ? requests : scheduled(requests, rate), (load) =>
      measureChange({ cluster, client }, load, SPEED_CASES[name], restMs),
    );
    for (const [label, value] of Object.entries(figures)) print(label, figure(value));
    return figures;
  });
}

/** @param baseline a built checkout to compare with */
export async function measureSpeed(
  name: keyof typeof SPEED_CASES,
  setup: SpeedSetup,
  baseline: string | undefined,
): Promise<void> {
  const figures = await measureBuild(name, setup);
  if (baseline === undefined) return;
  const reference = await measureBuild(name, { ...setup, checkout: baseline });
  console.log('\nAgainst the baseline');
  for (const [label, value] of Object.entries(figures))
    print(label, `${figure(value)} / ${figure(reference[label]!)}`, times(value / reference[label]!));
}
