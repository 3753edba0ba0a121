/** `npm run bench -- reads`: measures atomic list pages and read-only transactions. */
import { QuorateClient } from '../../src/kv/client/index.ts';
import { readFlags, whole } from '../command-line.ts';
import { LocalCluster } from '../e2e/support/local-cluster.ts';
import { CHECKOUT } from './support/client-load.ts';
import { buildIn } from './support/cluster.ts';
import { compare } from './support/compare.ts';
import { httpRequest, type LoadResult, runLoad } from './support/http-load.ts';

const KEYS = 2_000;
const READERS = 32;
/** The tags hash to slots 3300, 7365 and 15495, one on each of three shards. */
const ACCOUNTS = ['b', 'c', 'a'].flatMap((tag) => [`{${tag}}1`, `{${tag}}2`]);

const flags = readFlags(
  { script: 'bench reads', about: 'Measure atomic list pages and read-only transactions.' },
  {
    seconds: { ...whole('duration of each case in each round'), default: '2' },
    baseline: { type: 'string', default: CHECKOUT, describe: 'a built checkout to compare transactions with' },
  },
);

const endpointsOf = ({ nodes }: LocalCluster): string[] => nodes.map(({ http }) => http);

async function load({ endpoints }: LocalCluster, request: Buffer, connections: number): Promise<LoadResult> {
  const result = await runLoad({ endpoints, connections, request: () => request }, flags.seconds * 1000);
  if (result.errors > 0) throw new Error(`${result.errors} requests failed`);
  return result;
}

async function fill(cluster: LocalCluster): Promise<void> {
  const client = new QuorateClient({ endpoints: endpointsOf(cluster) });
  const keys = [...ACCOUNTS, ...Array.from({ length: KEYS }, (_, i) => `items/${i}`)];
  for (let i = 0; i < keys.length; i += 100) {
    await Promise.all(keys.slice(i, i + 100).map((key) => client.put(key, 'v'.repeat(100), { timeoutMs: 60_000 })));
  }
  client.close();
}

const cluster = await LocalCluster.start({ shards: 3 });
const baseline = await LocalCluster.start({ shards: 3, ...buildIn(flags.baseline) });
try {
  await Promise.all([cluster, baseline].map(fill));
  for (const limit of [10, 100, 1_000]) {
    const msPerPage = async (atomic: boolean): Promise<number> =>
      1000 /
      (await load(cluster, httpRequest(`GET /v1/kv?prefix=items/&limit=${limit}&atomic=${atomic}`), 1)).perSecond;
    await compare(`ms per atomic page of ${limit}, against atomic=false`, async () => [
      await msPerPage(true),
      await msPerPage(false),
    ]);
  }
  const read = httpRequest('POST /v1/txn', JSON.stringify({ success: ACCOUNTS.map((key) => ({ op: 'get', key })) }));
  await compare(`reads/s of six keys by ${READERS} readers, against the baseline`, async () => [
    (await load(cluster, read, READERS)).perSecond,
    (await load(baseline, read, READERS)).perSecond,
  ]);
} finally {
  await Promise.all([cluster.close(), baseline.close()]);
}
