/**
 * `npm run bench -- rules`: measures logs and bounded counters beside their nearest equivalents in etcd, and the
 * comparison of a range beside a plain transaction. Exits with 1 if a call to Quorate fails.
 */

import { QuorateClient } from '../../src/kv/client/index.ts';
import { readFlags, someOf, valued, whole } from '../command-line.ts';
import { checkEtcd } from './comparison/etcd.ts';
import { buildGenerator, etcdLauncher, type Job, type System, withSystems } from './comparison/systems.ts';
import { runClientLoad } from './support/client-load.ts';
import { waitFor, withCluster } from './support/cluster.ts';
import { alternate, medianBy, rangeOf, ratioOf } from './support/compare.ts';
import { Latencies, type LoadResult } from './support/http-load.ts';
import { figure, MACHINE, print, times } from './support/output.ts';
import { warmUp } from './support/warm-up.ts';
import { CLIENTS, randomValue } from './support/workload.ts';

const SHARDS = 3;
const TAGS = 1_000;
/** Never reached, so that every call has to write. */
const QUOTA = { max: 2 ** 40 };
/** An entry begins with the time at which it was sent. */
const STAMP_BYTES = 16;

const flags = readFlags(
  {
    script: 'bench rules',
    about: `Measure logs, quotas and range comparisons with ${CLIENTS} clients on ${SHARDS} shards.`,
    examples: { '--etcd .tmp/etcd': 'all parts beside etcd, in about six minutes' },
  },
  {
    etcd: valued('the etcd 3.7 program to compare with', checkEtcd),
    parts: someOf('what to measure', ['log', 'quota', 'range']),
    seconds: { ...whole('duration of each side of a round'), default: '3' },
    rounds: { ...whole('alternating rounds'), default: '3' },
    separate: { type: 'boolean', describe: 'give each client its own QuorateClient, so that no calls are combined' },
  },
);
const durationMs = flags.seconds * 1000;

interface Measured extends LoadResult {
  /** From the call that writes an entry until the reader has it. */
  readonly lagP99Ms?: number;
}

interface Side {
  readonly name: string;
  measure(): Promise<Measured>;
}

let created = 0;

const load = (endpoints: readonly string[], call: (client: QuorateClient) => Promise<unknown>): Promise<LoadResult> =>
  runClientLoad(endpoints, call, durationMs, { callers: CLIENTS, clients: flags.separate ? CLIENTS : 1 });

/** Appends to a new log while a reader follows it, and checks that the reader gets every entry. */
async function appendAndFollow(endpoints: readonly string[]): Promise<Measured> {
  const name = `{log${created++}}`;
  const reader = new QuorateClient({ endpoints });
  const lags = new Latencies();
  let [appended, received] = [0, 0];
  const following = (async () => {
    for await (const { position, value } of reader.log(name).read({ follow: true })) {
      if (position !== String(++received)) throw new Error(`entry ${received} has the position ${position}`);
      lags.recordSince(Number(value.toString('latin1', 0, STAMP_BYTES)));
    }
  })();
  const result = await load(endpoints, async (client) => {
    const stamp = performance.now().toFixed(3).padStart(STAMP_BYTES, '0');
    await client.log(name).append(stamp + randomValue().slice(STAMP_BYTES));
    appended++;
  });
  await Promise.race([following, waitFor('the reader', async () => received >= appended)]);
  reader.close();
  return { ...result, lagP99Ms: lags.summary(durationMs, 0).p99Ms };
}

/** Lets all clients take from a new quota, and checks the counter afterwards. */
async function takeQuota(
  endpoints: readonly string[],
  take: (client: QuorateClient, quota: string) => Promise<unknown>,
): Promise<Measured> {
  const quota = `quota/{tenant${created++}}`;
  let taken = 0;
  const result = await load(endpoints, (client) => take(client, quota).then(() => taken++));
  const client = new QuorateClient({ endpoints });
  const used = Number((await client.get(quota).finally(() => client.close()))?.value);
  if (used < taken || used > taken + result.errors) throw new Error(`${quota} is ${used} after ${taken} calls`);
  return result;
}

/** The other key has no hash tag, and sorts first. Every shard therefore coordinates transactions that need the quota. */
const putWithQuota = (client: QuorateClient, quota: string) =>
  client.txn().put(`files/${created++}`, randomValue()).incr(quota, 1, QUOTA).commit();

async function createIfEmpty(client: QuorateClient, folder: string): Promise<void> {
  const { succeeded } = await client.txn().ifEmpty({ prefix: folder }).put(`${folder}a`, randomValue()).commit();
  if (!succeeded) throw new Error(`${folder} is not empty`);
}

const putTwo = (client: QuorateClient, folder: string) =>
  client.txn().put(`${folder}a`, randomValue()).put(`${folder}b`, randomValue()).commit();

/** Prints each side's round with the median rate, and the ratio of the first side to the second. */
async function report(title: string, sides: readonly Side[]): Promise<void> {
  console.log(`\n${title}`);
  for (const side of sides) await warmUp(async () => (await side.measure()).perSecond);
  const results = await alternate(sides, flags.rounds, (side) => side.measure());
  for (const [i, { name }] of sides.entries()) {
    const { perSecond, p50Ms, p99Ms, maxMs, lagP99Ms } = medianBy(results[i]!, (round) => round.perSecond);
    const failed = results[i]!.reduce((sum, { errors }) => sum + errors, 0);
    const latencies = Object.entries({ p50: p50Ms, p99: p99Ms, max: maxMs, "reader's p99": lagP99Ms });
    const cells = latencies.flatMap(([label, ms]) => (ms === undefined ? [] : `${label} ${figure(ms)} ms`));
    print(name, `${figure(perSecond)}/s`, ...cells, `failed ${failed}`);
    // Calls that time out in etcd's loop are a result of the comparison, and no fault of the run.
    if (failed > 0 && !name.startsWith('etcd')) process.exitCode = 1;
  }
  const [own, reference] = results;
  if (reference === undefined) return;
  const ratio = ratioOf(own!.map(({ perSecond }, round) => [perSecond, reference[round]!.perSecond]));
  print('ratio', times(ratio.median), `(${rangeOf(ratio)})`);
}

async function run(endpoints: readonly string[], etcd: System | undefined): Promise<void> {
  const inEtcd = (name: string, workload: Job['workload']): Side[] => {
    const job = { workload, durationMs, library: !flags.separate, clients: CLIENTS };
    return etcd === undefined ? [] : [{ name: `etcd, ${name}`, measure: () => etcd.run(job) }];
  };
  if (flags.parts.includes('log')) {
    await report('One log with one reader', [
      { name: 'Quorate, append', measure: () => appendAndFollow(endpoints) },
      ...inEtcd('PUT and watch', 'feed'),
    ]);
  }
  if (flags.parts.includes('quota')) {
    await report('One quota', [
      { name: 'Quorate, incr', measure: () => takeQuota(endpoints, (client, quota) => client.incr(quota, 1, QUOTA)) },
      ...inEtcd('compare-and-swap', 'quota'),
    ]);
    await report('One quota, and a put of another key on any shard', [
      { name: 'Quorate, transaction', measure: () => takeQuota(endpoints, putWithQuota) },
      ...inEtcd('compare-and-swap', 'quota-put'),
    ]);
  }
  for (const tags of flags.parts.includes('range') ? [1, TAGS] : []) {
    const newFolder = (): string => `{tag${++created % tags}}/${created}/`;
    await report(`Create if a range is empty, in ${tags === 1 ? 'one hash tag' : `${figure(tags)} hash tags`}`, [
      { name: 'ifEmpty and put', measure: () => load(endpoints, (client) => createIfEmpty(client, newFolder())) },
      { name: 'two puts', measure: () => load(endpoints, (client) => putTwo(client, newFolder())) },
    ]);
  }
}

if (flags.etcd && !buildGenerator()) throw new Error('the load generator for etcd needs Go');
console.log(`${MACHINE}${flags.etcd ? `, etcd ${flags.etcd.version}` : ''}; ${flags.rounds} × ${flags.seconds} s`);
await withSystems(flags.etcd ? [etcdLauncher(flags.etcd)] : [], 0, ([etcd]) =>
  withCluster({ shards: SHARDS }, ({ endpoints }) => run(endpoints, etcd)),
);
