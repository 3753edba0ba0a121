/**
 * `npm run bench:reshard`: adds shards, removes shards and adds nodes under a scheduled load of equal reads and writes.
 * Every cluster of a run gets the same request rate. Exits with 1 if a request fails.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { readFlags, share, someOf, whole } from '../../command-line.js';
import { buildIn, diskBytes, withCluster } from '../support/cluster.js';
import { runLoad, withLoad } from '../support/http-load.js';
import { figure, mib, print, printLoad, seconds, stopwatch, times } from '../support/output.js';
import { fill, fillWithPuts, scheduled, uniformLoad } from '../support/workload.js';
import { addNodes, reshard, type Subject } from './changes.js';

const CHANGES = {
  split: { title: '2 → 4 shards', shardsBefore: 2, run: (subject: Subject) => reshard(subject, 4) },
  merge: { title: '4 → 2 shards', shardsBefore: 4, run: (subject: Subject) => reshard(subject, 2) },
  nodes: { title: '3 → 6 nodes', shardsBefore: 4, run: (subject: Subject) => addNodes(subject, 6) },
};
type Change = keyof typeof CHANGES;
type Durations = Partial<Record<Change, number>>;

const flags = readFlags(
  { script: 'bench:reshard', about: 'Measure 2 → 4 shards, 4 → 2 shards and 3 → 6 nodes under client load.' },
  {
    parts: someOf('what to measure; tenth is the split with a tenth of the keys', ['split', 'merge', 'tenth', 'nodes']),
    keys: { ...whole('number of keys with 100-byte values', 10), default: '1000000' },
    share: { ...share("client load as a fraction of the first cluster's peak; 0 for none"), default: '0.333' },
    rate: whole('client load in requests per second, instead of --share'),
    seconds: { ...whole('duration of the measurement at rest before each change'), default: '30' },
    baseline: { type: 'string', describe: 'a built checkout on which to repeat the split and the merge' },
    'baseline-only': { type: 'boolean', implies: 'baseline', describe: 'skip this build' },
  },
);
const restMs = flags.seconds * 1000;
const warmupMs = restMs / 3;
let rate = flags.rate;

/** Makes the changes in order on one new cluster. */
async function measure(changes: readonly Change[], keys: number, checkout?: string): Promise<Durations> {
  const durations: Durations = {};
  if (changes[0] === undefined) return durations;
  console.log(`\n${checkout ?? 'This build'}, ${figure(keys)} keys`);
  const options = { shards: CHANGES[changes[0]].shardsBefore, ...(checkout && buildIn(checkout)) };
  await withCluster(options, async (cluster, client) => {
    const printDisk = (): void => print('disk per node, with the log', ...cluster.nodes.map(diskBytes).map(mib));
    const elapsedMs = stopwatch();
    await (checkout ? fillWithPuts(cluster, keys, 512) : fill(cluster, keys));
    print('loaded', seconds(elapsedMs()));
    const peak = await runLoad(uniformLoad(cluster, keys), warmupMs, warmupMs);
    printLoad('peak', peak);
    rate ??= Math.round(flags.share * peak.perSecond);
    print('scheduled load', `${rate}/s`, `${times(rate / peak.perSecond)} peak`);
    printDisk();
    await withLoad(scheduled(uniformLoad(cluster, keys), rate), async (load) => {
      const atRest = async () => {
        await sleep(warmupMs);
        const result = await load.measure(sleep(restMs));
        printLoad('clients at rest', result);
        return result;
      };
      for (const change of changes) {
        console.log(CHANGES[change].title);
        durations[change] = await CHANGES[change].run({ cluster, client, load, atRest });
        printDisk();
      }
      print('failed requests in total', String(load.errors));
      if (load.errors === 0) return;
      for (const node of cluster.nodes) console.error(cluster.logOf(node));
      process.exitCode = 1;
    });
  });
  return durations;
}

function printRatio(change: Change, against: string, a: Durations, b: Durations): void {
  if (a[change] && b[change]) print(`${CHANGES[change].title} served`, `${times(a[change] / b[change])} ${against}`);
}

const reshards = flags.parts.filter((part) => part === 'split' || part === 'merge');
let current: Durations = {};
if (!flags['baseline-only']) {
  current = await measure(reshards, flags.keys);
  if (flags.parts.includes('tenth')) {
    printRatio('split', 'as late with all keys', current, await measure(['split'], Math.round(flags.keys / 10)));
  }
  if (flags.parts.includes('nodes')) await measure(['nodes'], flags.keys);
}
if (flags.baseline) {
  const baseline = await measure(reshards, flags.keys, flags.baseline);
  for (const change of reshards) printRatio(change, 'sooner with this build', baseline, current);
}
