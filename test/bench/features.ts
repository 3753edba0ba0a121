/** `npm run bench -- features`: measures batches, transactions, watch and the client, each relative to a plain PUT. */
import { get } from 'node:http';
import { build } from 'hdr-histogram-js';
import { QuorateClient } from '../../src/kv/client/index.ts';
import { readFlags, whole } from '../command-line.ts';
import { LocalCluster } from '../e2e/support/local-cluster.ts';
import { CHECKOUT, runClientLoad } from './support/client-load.ts';
import { buildIn } from './support/cluster.ts';
import { compare } from './support/compare.ts';
import { httpRequest, type LoadResult, runLoad } from './support/http-load.ts';

const KEYS = 20_000;
const WATCHERS = 1_000;
const BATCH_OPS = 100;
const VALUE = 'v'.repeat(100);

const flags = readFlags(
  { script: 'bench features', about: 'Measure batches, transactions, watch and the client relative to a plain PUT.' },
  {
    seconds: { ...whole('duration of each case in each round'), default: '3' },
    baseline: { type: 'string', default: CHECKOUT, describe: 'a built checkout to compare PUT and the client with' },
  },
);
const durationMs = flags.seconds * 1000;

/** Every key lies under exactly one watched prefix. */
const keyOf = (i: number): string => `bench/${i % WATCHERS}/${i % KEYS}`;
const putOp = (key: string) => ({ op: 'put', key, value: VALUE });
const range = (length: number): number[] => Array.from({ length }, (_, i) => i);

const puts = range(KEYS).map((i) => httpRequest(`PUT /v1/kv/${keyOf(i)}`, VALUE));
const batches = range(KEYS / BATCH_OPS).map((i) =>
  httpRequest('POST /v1/batch', JSON.stringify({ ops: range(BATCH_OPS).map((j) => putOp(keyOf(i * BATCH_OPS + j))) })),
);
// The tags `a` and `b` hash to slots 15495 and 3300, which lie on different shards.
const transactions = range(WATCHERS).map((i) =>
  httpRequest('POST /v1/txn', JSON.stringify({ success: [putOp(`${i % 2}{a}${i}`), putOp(`${1 - (i % 2)}{b}${i}`)] })),
);

/** Spreads the connections over all nodes. */
async function load(
  { endpoints }: LocalCluster,
  requests: readonly Buffer[],
  connections: number,
): Promise<LoadResult> {
  let next = 0;
  const result = await runLoad(
    { endpoints, connections, request: () => requests[next++ % requests.length]! },
    durationMs,
  );
  if (result.errors > 0) throw new Error(`${result.errors} requests failed`);
  return result;
}

async function loadWithWatchers(cluster: LocalCluster, prefix: string): Promise<LoadResult> {
  const streams: { destroy(): void }[] = [];
  for (const i of range(WATCHERS)) {
    await new Promise((synced, failed) => {
      get(`${cluster.nodes[i % cluster.nodes.length]!.http}/v1/watch?prefix=${prefix}/${i}/`, (response) => {
        if (response.statusCode !== 200) failed(new Error(`watch failed with ${response.statusCode}`));
        streams.push(response.once('data', synced));
      }).on('error', failed);
    });
  }
  const result = await load(cluster, puts, 64);
  for (const stream of streams) stream.destroy();
  return result;
}

/** Returns the p99 times from sending a PUT until its event and until its response, in milliseconds. */
async function eventLatency(endpoints: readonly string[]): Promise<[number, number]> {
  const client = new QuorateClient({ endpoints });
  const events = client.watch({ prefix: 'bench/', progress: false });
  await events.next();
  const [event, response] = [build(), build()];
  for (let i = 0, endMs = performance.now() + durationMs; performance.now() < endMs; i++) {
    const sentMs = performance.now();
    const elapsedUs = () => Math.round((performance.now() - sentMs) * 1000);
    await Promise.all([
      events.next().then(() => event.recordValue(elapsedUs())),
      client.put(keyOf(i), VALUE).then(() => response.recordValue(elapsedUs())),
    ]);
  }
  client.close();
  return [event.getValueAtPercentile(99) / 1000, response.getValueAtPercentile(99) / 1000];
}

/** Returns the CPU time per PUT of a checkout's built client with 256 concurrent calls, in microseconds. */
async function clientCpu(checkout: string, endpoints: readonly string[]): Promise<number> {
  let next = 0;
  const { cpuUs, errors } = await runClientLoad(endpoints, (client) => client.put(keyOf(next++), VALUE), durationMs, {
    checkout,
  });
  if (errors > 0) throw new Error(`${errors} calls failed`);
  return cpuUs;
}

const cluster = await LocalCluster.start();
const baseline = await LocalCluster.start(buildIn(flags.baseline));
try {
  const endpoints = cluster.nodes.map(({ http }) => http);
  const putRate = async (target: LocalCluster) => (await load(target, puts, 64)).perSecond;
  for (const target of [cluster, baseline, cluster, baseline]) await putRate(target);
  await compare('PUT/s, against the baseline', async () => [await putRate(cluster), await putRate(baseline)]);
  for (const [kind, prefix] of Object.entries({ idle: 'other', busy: 'bench' })) {
    await compare(`PUT/s with ${WATCHERS} ${kind} watchers, against the baseline`, async () => [
      (await loadWithWatchers(cluster, prefix)).perSecond,
      await putRate(baseline),
    ]);
  }
  await compare('p99 ms until the event, against the response', () => eventLatency(endpoints));
  await compare('p50 ms of a two-shard transaction, against a PUT', async () => [
    (await load(cluster, transactions, 1)).p50Ms,
    (await load(cluster, puts, 1)).p50Ms,
  ]);
  await compare(`keys/s in batches of ${BATCH_OPS}, against PUT`, async () => [
    (await load(cluster, batches, 12)).perSecond * BATCH_OPS,
    await putRate(cluster),
  ]);
  await compare('client CPU µs per call, against the baseline', async () => [
    await clientCpu(CHECKOUT, endpoints),
    await clientCpu(flags.baseline, endpoints),
  ]);
} finally {
  await Promise.all([cluster.close(), baseline.close()]);
}
