/** `npm run bench -- flood`: overloads a small cluster, and measures how it recovers. Exits with 1 if it is harmed. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { readFlags, whole } from '../command-line.ts';
import { CHECKOUT } from './support/client-load.ts';
import { buildIn, withCluster } from './support/cluster.ts';
import { Flood } from './support/flood.ts';
import { figure, MACHINE, print, seconds, stopwatch } from './support/output.ts';

const NORMAL = { clients: 32, valueBytes: 100, keys: 2_000, prefix: 'normal/' };
const NORMAL_MS = 4_000;
const STEP_MS = 500;

const flags = readFlags(
  { script: 'bench flood', about: 'Flood three nodes of 512 MiB with clients that never back off.' },
  {
    clients: { ...whole('concurrent clients'), default: '2000' },
    kib: { ...whole('size of a value in KiB'), default: '100' },
    keys: { ...whole('number of keys'), default: '2000' },
    seconds: { ...whole('duration of the flood'), default: '20' },
    rate: { ...whole('requests per second of the normal load; 0 for as many as possible', 0), default: '1000' },
    checkout: { type: 'string', default: CHECKOUT, describe: 'the built checkout to measure' },
  },
);

async function termsOf(client: QuorateClient): Promise<string> {
  const { controller, shards } = await client.admin.cluster();
  return [controller, ...shards].map(({ term }) => term).join(' ');
}

/** Returns the rate of successful requests in each step of time, from now on. */
async function ratesOf(load: Flood): Promise<string[]> {
  const startMs = performance.now();
  await sleep(NORMAL_MS);
  const steps = load.successesMs.map((timeMs) => Math.floor((timeMs - startMs) / STEP_MS));
  const rateIn = (step: number): number => (1_000 * steps.filter((each) => each === step).length) / STEP_MS;
  return Array.from({ length: NORMAL_MS / STEP_MS }, (_, step) => figure(rateIn(step)));
}

console.log(MACHINE);
await withCluster(
  { shards: 3, config: { memory: '512MiB' }, ...buildIn(flags.checkout) },
  async ({ endpoints }, client) => {
    const normal = new Flood({ ...NORMAL, endpoints, ...(flags.rate > 0 && { rate: flags.rate }) });
    await sleep(NORMAL_MS);
    print('normal requests/s before', ...(await ratesOf(normal)));
    const terms = await termsOf(client);
    const { clients, keys } = flags;
    const flood = new Flood({ endpoints, clients, keys, valueBytes: 1_024 * flags.kib, prefix: 'flood/' });
    await sleep(1_000 * flags.seconds);
    // The recovery counts from the flood's last request, so it includes the work on those that still wait.
    const elapsedMs = stopwatch();
    const [rates, lastResponseMs] = await Promise.all([ratesOf(normal), flood.stop().then(elapsedMs)]);
    await normal.stop();
    print('normal requests/s afterwards', ...rates);
    print('last response after', seconds(lastResponseMs));
    print('responses', ...[...flood.counts].sort().map(([kind, count]) => `${kind}: ${figure(count)}`));
    const newTerms = await termsOf(client);
    print('terms before and after', terms, newTerms);
    if (newTerms !== terms || [flood, normal].some(({ counts }) => counts.has('PUT 504'))) process.exitCode = 1;
  },
);
