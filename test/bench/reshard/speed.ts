/** Measures how fast the throttle lets a plan or its cleanup go beside clients, and what the clients notice. */
import { setTimeout as sleep } from 'node:timers/promises';
import { ProxyLinks } from '../../../src/kv/chaos/network/proxy-links.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import type { LocalClusterOptions } from '../../e2e/support/local-cluster.ts';
import { freePorts } from '../../e2e/support/ports.ts';
import { buildIn, withCluster } from '../support/cluster.ts';
import { type Load, withLoad } from '../support/http-load.ts';
import { figure, print, printLoad, stopwatch, times } from '../support/output.ts';
import { pidOf, whenIdle } from '../support/process-usage.ts';
import { fill, scheduled, uniformLoad } from '../support/workload.ts';
import { cleanUp, movedKeys, reshard, type Subject } from './changes.ts';

interface SpeedCase {
  readonly shards: readonly [before: number, after: number];
  /** Requests per second. Null for as many as the cluster serves. */
  readonly rate: number | null;
  /** Between the nodes, once the keys have been written. */
  readonly roundTripMs?: number;
  /** Measures the cleanup instead of the plan. */
  readonly isCleanup?: true;
}

export const SPEED_CASES = {
  merge: { shards: [2, 1], rate: 200 },
  grow: { shards: [3, 4], rate: 200 },
  cleanup: { shards: [1, 2], rate: 200, isCleanup: true },
  busy: { shards: [2, 1], rate: 1_000 },
  saturated: { shards: [2, 1], rate: null },
  distant: { shards: [2, 1], rate: 200, roundTripMs: 80 },
} as const satisfies Record<string, SpeedCase>;

export interface SpeedSetup {
  readonly keys: number;
  readonly restMs: number;
  /** A built checkout. Default: this one. */
  readonly checkout?: string | undefined;
}

const NODES = ['n1', 'n2', 'n3'];
const DIRECTIONS = NODES.flatMap((from) => NODES.filter((to) => to !== from).map((to) => ({ from, to })));

type Figures = Record<string, number>;

/** The Raft terms of the controller and of s1, which every case keeps. */
async function termsOf({ client }: Subject): Promise<string> {
  const { controller, shards } = await client.admin.cluster();
  return `${controller.term} and ${shards.find(({ id }) => id === 's1')?.term}`;
}

async function measureChange(subject: Subject, load: Load, speedCase: SpeedCase, restMs: number): Promise<Figures> {
  await sleep(restMs / 2);
  const rest = await load.measure(sleep(restMs));
  printLoad('clients at rest', rest);
  const terms = await termsOf(subject);
  const plan = reshard(subject, speedCase.shards[1]);
  if (speedCase.isCleanup) await plan;
  const elapsedMs = stopwatch();
  const ended = plan.then(({ id }) => speedCase.isCleanup && cleanUp(subject, id)).then(elapsedMs);
  const during = await load.measure(ended);
  printLoad('clients meanwhile', during);
  print('terms of the controller and s1', `${terms} before`, `${await termsOf(subject)} after`);
  if (load.errors > 0) throw new Error(`${load.errors} requests failed`);
  return {
    'keys/s': (1_000 * (await movedKeys(subject, (await plan).id))) / (await ended),
    'p99 in ms': during.p99Ms,
    'requests/s, % of those at rest': (100 * during.perSecond) / rest.perSecond,
  };
}

/** Starts a proxy in front of each of three nodes. `options` make a cluster use them. */
async function openProxies(): Promise<{ links: ProxyLinks; options: LocalClusterOptions }> {
  const ports = await freePorts(3 * NODES.length);
  const hosts = NODES.map((_, i) => ({
    httpPort: ports[3 * i]!,
    peerPort: ports[3 * i + 1]!,
    proxyPort: ports[3 * i + 2]!,
  }));
  const links = await ProxyLinks.open(hosts, new SeededRandom(1));
  for (const [i, id] of NODES.entries()) links.attach(id, i);
  const at = (port: number): string => `127.0.0.1:${port}`;
  const addresses = hosts.map((host) => ({
    http: at(host.httpPort),
    peer: at(host.peerPort),
    advertisedPeer: at(host.proxyPort),
  }));
  return { links, options: { addresses: async () => addresses } };
}

async function measureBuild(name: keyof typeof SPEED_CASES, { keys, restMs, checkout }: SpeedSetup): Promise<Figures> {
  const speedCase: SpeedCase = SPEED_CASES[name];
  const { shards, rate, roundTripMs = 0 } = speedCase;
  const clients = rate === null ? 'saturating clients' : `${figure(rate)} requests/s`;
  console.log(`\nSpeed, ${name}: ${checkout ?? 'this build'}, ${figure(keys)} keys, ${clients}`);
  const proxies = roundTripMs > 0 ? await openProxies() : null;
  const options = { shards: shards[0], ...proxies?.options, ...(checkout && buildIn(checkout)) };
  return withCluster(options, async (cluster, client) => {
    await fill(cluster, keys);
    await whenIdle(cluster.nodes.map(pidOf), 60_000);
    await proxies?.links.set(DIRECTIONS, { delayMs: roundTripMs / 2 });
    const requests = uniformLoad(cluster, keys);
    const figures = await withLoad(rate === null ? requests : scheduled(requests, rate), (load) =>
      measureChange({ cluster, client }, load, speedCase, restMs),
    );
    for (const [label, value] of Object.entries(figures)) print(label, figure(value));
    return figures;
  }).finally(() => proxies?.links.close());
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
