/**
 * `npm run bench -- reshard`: changes the number of shards and nodes under a scheduled load of equal reads and writes,
 * and draws the README's chart. Exits with 1 if a request fails, or if splits pause more than twice as long as copies.
 */

import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { readFlags, share, someOf, whole } from '../../command-line.ts';
import { CHECKOUT } from '../support/client-load.ts';
import { buildIn, withCluster } from '../support/cluster.ts';
import { type Load, runLoad, WARMUP_MS, withLoad } from '../support/http-load.ts';
import { figure, MACHINE, print, printLoad, seconds, stopwatch, times } from '../support/output.ts';
import { IS_TINY } from '../support/tiny.ts';
import { warmUp } from '../support/warm-up.ts';
import { fill, scheduled, uniformLoad } from '../support/workload.ts';
import { addNodes, reshard, type Subject } from './changes.ts';
import { chart } from './chart.ts';
import { measureCopy } from './copy.ts';
import { comparePauses } from './pauses.ts';
import { measureSpeed, SPEED_CASES } from './speed.ts';
import { recordTimeline } from './timeline.ts';

/** The file names of the charts, by the part that draws each. */
const CHARTS = { timeline: 'resharding', saturated: 'resharding-saturated' } as const;
const SATURATED_SHARE = 1 / 3;
const PAUSES_SHARE = 0.1;

const flags = readFlags(
  {
    script: 'bench reshard',
    about: 'Measure how changes of the number of shards and nodes affect clients, and how long they take.',
    examples: {
      '--parts timeline': '2 → 4 → 2 shards and 3 → 6 nodes on one cluster; updates the chart',
      '--parts saturated': 'the same at a third of the peak load; updates the second chart',
      '--parts tenth': '2 → 4 shards with all keys against a tenth of them',
      '--parts nodes --baseline DIR': '3 → 6 nodes without clients, against another build',
      '--parts speed --keys 500000 --seconds 15': 'keys per second of plans and a cleanup beside clients',
      '--parts copy --keys 1000000': 'keys per second of a fast merge and a restore without clients',
      '--parts pauses': 'five splits against five copies, with a tenth of the keys and a tenth of the peak load',
    },
  },
  {
    parts: someOf('what to measure', ['timeline', 'saturated', 'tenth', 'nodes', 'speed', 'copy', 'pauses']),
    cases: someOf('the cases of the speed part', Object.keys(SPEED_CASES) as (keyof typeof SPEED_CASES)[]),
    keys: { ...whole('number of keys with 100-byte values', 10), default: '300000' },
    share: { ...share('client load in the timeline and tenth parts, as a fraction of the peak'), default: '0.06' },
    rate: whole('client load in requests per second, instead of a fraction of the peak'),
    seconds: { ...whole('duration of each measurement at rest'), default: '120' },
    shards: { ...whole('number of shards in the nodes part'), default: '8' },
    baseline: { type: 'string', describe: 'a built checkout on which to repeat the nodes, speed and copy parts' },
    build: { type: 'string', describe: 'a built checkout to measure instead of this one; leaves the chart alone' },
    redraw: { type: 'boolean', describe: 'only draw the charts again, from the samples of their last runs' },
  },
);
const restMs = flags.seconds * 1000;
const tenthOfKeys = Math.round(flags.keys / 10);

interface Setup {
  readonly title: string;
  readonly shards: number;
  readonly keys: number;
  readonly checkout?: string | undefined;
}

function withFilledCluster<T>(setup: Setup, work: (subject: Subject) => Promise<T>): Promise<T> {
  const { title, shards, keys, checkout = flags.build } = setup;
  console.log(`\n${title}: ${checkout ?? 'this build'}, ${figure(keys)} keys`);
  return withCluster({ shards, ...(checkout && buildIn(checkout)) }, async (cluster, client) => {
    const elapsedMs = stopwatch();
    await fill(cluster, keys);
    print('loaded', seconds(elapsedMs()));
    return work({ cluster, client });
  });
}

/** Requests per second by fraction of the peak. The first cluster's peak counts, so that later ones are comparable. */
const rates = new Map<number, number>();

function withClients<T>(setup: Setup, share: number, work: (subject: Subject, load: Load) => Promise<T>): Promise<T> {
  return withFilledCluster(setup, async (subject) => {
    const { cluster } = subject;
    const requests = uniformLoad(cluster, setup.keys);
    await warmUp(async () => (await runLoad(requests, restMs / 8)).perSecond);
    const peak = await runLoad(requests, restMs / 8);
    printLoad('peak', peak);
    const rate = flags.rate ?? rates.get(share) ?? Math.max(1, Math.round(share * peak.perSecond));
    rates.set(share, rate);
    print('scheduled load', `${rate}/s`, `${times(rate / peak.perSecond)} peak`);
    return withLoad(scheduled(requests, rate), async (load) => {
      // Compactions from the peak would raise the p99 at rest, and flatter the first change.
      await sleep(WARMUP_MS + restMs / 8);
      const result = await work(subject, load);
      print('failed requests in total', String(load.errors));
      if (load.errors === 0) return result;
      for (const node of cluster.nodes) console.error(cluster.logOf(node));
      process.exitCode = 1;
      return result;
    });
  });
}

type Chart = keyof typeof CHARTS;
const samplesOf = (part: Chart): string => join(CHECKOUT, `.tmp/${CHARTS[part]}.json`);

function drawChart(part: Chart): void {
  if (!existsSync(samplesOf(part))) throw new Error(`there are no samples to draw; first run --parts ${part}`);
  const { conditions, timeline } = JSON.parse(readFileSync(samplesOf(part), 'utf8'));
  const path = join(CHECKOUT, `docs/images/${CHARTS[part]}.svg`);
  writeFileSync(path, chart(conditions, timeline));
  console.log(`Drew ${path} from ${samplesOf(part)}.`);
}

/** The duration of 2 → 4 shards with all keys, once a part has measured it. */
let splitMs: number | undefined;

function measureTimeline(part: Chart, share: number): Promise<void> {
  return withClients({ title: 'Timeline', shards: 2, keys: flags.keys }, share, async (subject, load) => {
    const timeline = await recordTimeline(subject, load, restMs);
    if (share === flags.share) splitMs = timeline.phases[0]!.doneMs - timeline.phases[0]!.startMs;
    if (flags.build || IS_TINY) return;
    const requests = `${figure(rates.get(share)!)} requests/s, ${load.errors || 'none'} failed`;
    const conditions = `${figure(flags.keys)} keys, ${requests}; all on ${MACHINE}; ${timeline.idleCores.toFixed(1)} cores idle`;
    mkdirSync(dirname(samplesOf(part)), { recursive: true });
    writeFileSync(samplesOf(part), JSON.stringify({ conditions, timeline }));
    drawChart(part);
  });
}

const PARTS = {
  timeline: () => measureTimeline('timeline', flags.share),
  saturated: () => measureTimeline('saturated', SATURATED_SHARE),

  async tenth() {
    const split = async (keys: number): Promise<number> =>
      (await withClients({ title: '2 → 4 shards', shards: 2, keys }, flags.share, (one) => reshard(one, 4))).tookMs;
    splitMs ??= await split(flags.keys);
    print('all keys against a tenth', times(splitMs / (await split(tenthOfKeys))), '(target: at most 2)');
  },

  async nodes() {
    const { shards, keys, baseline } = flags;
    const title = `3 → 6 nodes with ${shards} shards and no clients`;
    const grow = (checkout?: string) => withFilledCluster({ title, shards, keys, checkout }, (one) => addNodes(one, 6));
    const { tookMs } = await grow();
    if (baseline) print('duration against the baseline', times(tookMs / (await grow(baseline)).tookMs));
  },

  async speed() {
    const { keys, build, baseline } = flags;
    for (const name of flags.cases) await measureSpeed(name, { keys, restMs, checkout: build }, baseline);
  },

  copy: () => measureCopy({ keys: flags.keys, checkout: flags.build }, flags.baseline),

  pauses: () => withClients({ title: 'Pauses', shards: 1, keys: tenthOfKeys }, PAUSES_SHARE, comparePauses),
};

for (const part of flags.parts) {
  if (!flags.redraw) await PARTS[part]();
  else if (part === 'timeline' || part === 'saturated') drawChart(part);
}
