/**
 * `npm run bench -- large`: measures the operations whose cost grows with the data, on another build, this build and
 * etcd in turn. Each loads its keys once. Needs Go. Exits with 1 if a request or a part fails.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { readFlags, someOf, valued, whole } from '../../command-line.ts';
import { checkEtcd } from '../comparison/etcd.ts';
import { buildGenerator, goGenerator, type System } from '../comparison/systems.ts';
import { addNodes } from '../reshard/changes.ts';
import { CHECKOUT } from '../support/client-load.ts';
import { fileBytes } from '../support/cluster.ts';
import { runLoad, withLoad } from '../support/http-load.ts';
import { figure, MACHINE, mib, print, printLoad, seconds, stopwatch, times } from '../support/output.ts';
import { ioOf, whenIdle } from '../support/process-usage.ts';
import { warmUp } from '../support/warm-up.ts';
import { scheduled, uniformLoad } from '../support/workload.ts';
import { etcdStore, NODE, quorateStore, type Store, type StoreLauncher } from './stores.ts';

const GROWTH_LOAD_SHARE = 0.1;
const SLOW_MS = 100;

const flags = readFlags(
  {
    script: 'bench large',
    about: 'Compare loading, writing, counting, restarting, rebuilding and growing with millions of keys.',
    examples: { '--etcd .tmp/etcd --parts rebuild': 'the load and a rebuild, against etcd' },
  },
  {
    parts: someOf('what to measure; the load always runs', ['load', 'put', 'count', 'restart', 'rebuild', 'grow']),
    current: { type: 'boolean', default: true, describe: 'measure this build; --no-current leaves it out' },
    baseline: valued('a built checkout to compare with', String),
    etcd: valued('the etcd 3.7 program to compare with', checkEtcd),
    keys: { ...whole('number of keys with 100-byte values'), default: '3000000' },
    shards: { ...whole('number of shards', 2), default: '2' },
    seconds: { ...whole('duration of the PUT measurement, and the longest wait for idle nodes'), default: '30' },
    rate: whole("requests per second while growing; default: a tenth of the first build's peak"),
  },
);
const { keys, shards } = flags;
const durationMs = flags.seconds * 1000;
let growthRate = flags.rate;

/** The figures that are compared, by name. */
type Figures = Record<string, number>;

/** Starts the stopped node, and prints the time and the I/O until it has recovered. Returns the milliseconds. */
async function timeStart(label: string, { node, pids }: Store, counter: 'read' | 'written'): Promise<number> {
  const elapsedMs = stopwatch();
  await node.start();
  const [tookMs, bytes, dataBytes] = [elapsedMs(), ioOf(pids()[NODE]!)[`${counter}Bytes`], node.dataBytes()];
  const sizes = `${times(bytes / dataBytes)} the data files' ${mib(dataBytes)} (all files: ${mib(fileBytes(node.dataDir))})`;
  print(label, seconds(tookMs), `${mib(bytes)} ${counter}`, sizes);
  return tookMs;
}

const PARTS = {
  async put(_, run) {
    await warmUp(async () => (await run({ workload: 'put', durationMs })).perSecond);
    const result = await run({ workload: 'put', durationMs });
    printLoad('PUT', result);
    return { 'PUT rate': result.perSecond };
  },

  async count(store) {
    const figures: Figures = {};
    for (const [label, prefix] of [['count'], ['count by prefix', 'k']] as const) {
      const elapsedMs = stopwatch();
      const count = await store.countKeys(prefix);
      if (count !== keys) throw new Error(`counted ${count} of ${keys} keys`);
      figures[`${label}, time`] = elapsedMs();
      print(label, seconds(elapsedMs()));
    }
    return figures;
  },

  async restart(store) {
    await store.node.stop();
    return { 'restart time': await timeStart('restart after a clean stop', store, 'read') };
  },

  async rebuild(store) {
    await store.node.wipe();
    return { 'rebuild time': await timeStart('rebuild of a wiped node', store, 'written') };
  },

  async grow({ growable, endpoints, pids }): Promise<Figures> {
    if (growable === undefined) return {};
    const requests = uniformLoad({ endpoints }, keys);
    // This also warms the nodes up, so it runs even if the rate is known.
    const peak = await runLoad(requests, durationMs / 3, durationMs / 3);
    printLoad('peak of reads and writes', peak);
    growthRate ??= Math.ceil(GROWTH_LOAD_SHARE * peak.perSecond);
    print('scheduled load', `${growthRate}/s`, `${times(growthRate / peak.perSecond)} peak`);
    await whenIdle(pids(), durationMs);
    return withLoad(scheduled(requests, growthRate), async (load) => {
      printLoad('clients before growing', await load.measure(sleep(durationMs / 3)));
      // Starting three processes on this machine delays as many requests in a short change as in a long one, but weighs
      // more in the short one's p99. A count does not depend on the duration.
      let slowRequests = 0;
      load.onResponse((dueMs) => {
        if (performance.now() - dueMs > SLOW_MS) slowRequests++;
      });
      const grown = addNodes(growable, 6);
      const clients = await load.measure(grown);
      printLoad('clients during 3 → 6 nodes', clients);
      print(`requests over ${SLOW_MS} ms`, `${slowRequests} of ${clients.requests}`);
      return { '3 → 6 nodes, time': (await grown).tookMs, '3 → 6 nodes, p99': clients.p99Ms };
    });
  },
} satisfies Record<string, (store: Store, run: System['run']) => Promise<Figures>>;

/** After a failure, returns the figures so far, so that the other systems are still measured. */
async function measure(name: string, launch: StoreLauncher): Promise<Figures> {
  console.log(`\n${name}`);
  const figures: Figures = {};
  await launch(async (store) => {
    const elapsedMs = stopwatch();
    const run = await goGenerator(store.protocol, store.endpoints, keys);
    figures['load rate'] = (1000 * keys) / elapsedMs();
    print('load in batches', seconds(elapsedMs()), `${figure(figures['load rate'])} keys/s`);
    for (const part of flags.parts.filter((each) => each !== 'load')) {
      // Compaction left over from one part would slow down the next.
      await whenIdle(store.pids(), durationMs);
      Object.assign(figures, await PARTS[part](store, run));
    }
  }).catch((error: unknown) => {
    console.error(error);
    process.exitCode = 1;
  });
  return figures;
}

// Version 0.3.0 rejects this variable. Without it, each build uses the patched LevelDB if it has been built.
delete process.env['QUORATE_LEVELDB'];
if (!buildGenerator()) throw new Error('could not build the load generator, which needs Go 1.27 or newer');
console.log(`${figure(keys)} keys of 100 bytes, in ${shards} shards for Quorate, on ${MACHINE}`);
// This build runs between the others, because a shared machine's speed drifts.
const baseline = flags.baseline && (await measure(`Baseline ${flags.baseline}`, quorateStore(flags.baseline, shards)));
const current = flags.current && (await measure('This build', quorateStore(CHECKOUT, shards)));
const etcd = flags.etcd && (await measure(`etcd ${flags.etcd.version}`, etcdStore(flags.etcd)));

for (const [name, other] of Object.entries({ 'the baseline': baseline, etcd })) {
  if (!current || !other) continue;
  console.log(`\nThis build against ${name}`);
  for (const [label, value] of Object.entries(current)) if (label in other) print(label, times(value / other[label]!));
}
