/** `npm run bench -- snapshots`: measures lists in a snapshot, pages of folders, and what a loop of snapshots costs others. */
import { readFlags, whole } from '../command-line.ts';
import { withCluster } from './support/cluster.ts';
import { alternate, rangeOf, ratioOf } from './support/compare.ts';
import { httpRequest, runLoad } from './support/http-load.ts';
import { figure, MACHINE, print, stopwatch, times } from './support/output.ts';
import { counting, cpuTimeMs, pidOf, whenIdle } from './support/process-usage.ts';
import { CLIENTS, randomValue } from './support/workload.ts';

const FOLDER_KEYS = 200;
const FILL_KEYS = 10_000;
const PAGES = 40;
const LOOPS = 8;

const flags = readFlags(
  { script: 'bench snapshots', about: 'Measure lists in a snapshot, pages of folders, and loops of snapshots.' },
  {
    keys: { ...whole('number of keys'), default: '1000000' },
    shards: { ...whole('number of shards'), default: '3' },
    rounds: { ...whole('number of rounds'), default: '3' },
    seconds: { ...whole('duration of the writes in each round'), default: '8' },
  },
);

const padded = (number: number): string => String(number).padStart(8, '0');
const keyAt = (i: number): string => `f/${padded(Math.floor(i / FOLDER_KEYS))}/${padded(i)}`;

/** Prints the median of `measure(true)` against `measure(false)`. The first round is a warm-up. */
async function report(name: string, measure: (isSubject: boolean) => Promise<number>): Promise<void> {
  const [subject, reference] = await alternate([true, false], 1 + flags.rounds, measure);
  const ratio = ratioOf(subject!.map((value, i) => [value, reference![i]!] as const).slice(1));
  print(name.padEnd(64), ratio.pair.map(figure).join(' / '), times(ratio.median), `(${rangeOf(ratio)})`);
}

console.log(`${MACHINE}; ${flags.keys} keys on ${flags.shards} shards`);
await withCluster({ shards: flags.shards }, async ({ nodes, endpoints }, client) => {
  const pids = nodes.map(pidOf);
  for (let first = 0; first < flags.keys; first += FILL_KEYS) {
    const keys = Array.from({ length: Math.min(FILL_KEYS, flags.keys - first) }, (_, i) => keyAt(first + i));
    await client.batch(keys.map((key) => ({ op: 'put', key, value: randomValue(), idempotencyKey: false })));
  }
  await whenIdle(pids, 60_000);

  await report("servers' CPU ms of a whole list in a snapshot, against none", async (snapshot) => {
    const cpuMs = counting(pids, cpuTimeMs);
    let keys = 0;
    for await (const page of client.listPages({ prefix: 'f/', pageSize: 1_000, snapshot })) keys += page.length;
    if (keys !== flags.keys) throw new Error(`listed ${keys} keys`);
    return cpuMs();
  });

  await report('ms per page of 100 folders, against 100 keys per shard', async (hasFolders) => {
    const page = hasFolders ? { delimiter: '/' } : { pageSize: Math.min(1_000, 100 * flags.shards) };
    const elapsedMs = stopwatch();
    for (let i = 0; i < PAGES; i++)
      await client.listPage({ prefix: 'f/', start: keyAt(Math.floor(Math.random() * flags.keys)), ...page });
    return elapsedMs() / PAGES;
  });

  await report(`PUTs/s while ${LOOPS} loops open snapshots of them, against none`, async (hasLoops) => {
    let isRunning = hasLoops;
    const loops = Array.from({ length: LOOPS }, async (_, i) => {
      const url = `${endpoints[i % endpoints.length]}/v1/kv?prefix=w/&limit=1&snapshot=true`;
      while (isRunning) await (await fetch(url)).arrayBuffer();
    });
    const request = (): Buffer => httpRequest(`PUT /v1/kv/w/${Math.floor(Math.random() * 1_000)}`, randomValue());
    const { perSecond, errors } = await runLoad({ endpoints, connections: CLIENTS, request }, flags.seconds * 1000);
    isRunning = false;
    await Promise.all(loops);
    if (errors > 0) throw new Error(`${errors} PUTs failed`);
    return perSecond;
  });
});
