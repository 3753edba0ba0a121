/**
 * `npm run bench:reshard`: reshards 2 -> 4 -> 2 under client load. Reports failed requests, latency with and without a
 * reshard, slot freeze times and keys moved per second.
 */
import type { PlanView, ReceiptView } from '../../src/kv/client/index.js';
import { readFlags, share, whole } from '../command-line.js';
import { LocalCluster, until } from '../e2e/support/local-cluster.js';
import { atShareOfPeak, fillForeground, foregroundOn, resultRow } from './foreground.js';
import { type LoadOptions, type LoadResult, runLoad } from './http-load.js';

const flags = readFlags(
  { script: 'bench:reshard', about: 'Measure resharding from 2 to 4 to 2 shards under client load.' },
  {
    keys: { ...whole('number of keys with 100-byte values'), default: '100000' },
    clients: { ...whole('number of concurrent clients'), default: '32' },
    runs: { ...whole('number of runs'), default: '1' },
    share: { ...share('client load as a fraction of peak throughput; 0 for none'), default: '0.5' },
    // With a million keys, LevelDB compacts about once a minute. A shorter baseline could miss that.
    seconds: { ...whole('duration of the baseline before and after each reshard'), default: '90' },
    'max-pause': whole("pause target in milliseconds (default: the server's)"),
  },
);
const KEYS = flags.keys;
const CLIENTS = flags.clients;
const SHARE = flags.share;
const PEAK_MS = 5_000;
const BASE_MS = flags.seconds * 1000;
const PLAN_MS = 1_800_000;
/** Frequent enough to time a plan without adding noticeable load. */
const POLL_MS = 250;

async function json<T>(cluster: LocalCluster, url: string, body?: unknown): Promise<T> {
  const init = body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) };
  const answer = await fetch(`${cluster.endpoints[0]}${url}`, {
    ...init,
    headers: { 'content-type': 'application/json' },
  });
  if (!answer.ok) throw new Error(`${url}: ${answer.status} ${await answer.text()}`);
  return (await answer.json()) as T;
}

/** Waits for the plan to end and returns it. */
async function reshard(cluster: LocalCluster, shards: number): Promise<PlanView> {
  const pause = flags['max-pause'] === undefined ? {} : { max_pause_ms: flags['max-pause'] };
  const { id } = await json<PlanView>(cluster, '/v1/admin/reshard', { shards, ...pause });
  const ended = async (): Promise<PlanView | null> => {
    const plan = await json<PlanView>(cluster, `/v1/admin/reshard/${id}`);
    return plan.state === 'running' ? null : plan;
  };
  return until(`plan ${id} to end`, PLAN_MS, ended, POLL_MS);
}

/** All receipts of a plan, page by page. */
async function receiptsOf(cluster: LocalCluster, id: string): Promise<readonly ReceiptView[]> {
  const receipts: ReceiptView[] = [];
  for (let after: number | undefined = 0; after !== undefined; ) {
    const page: { receipts: readonly ReceiptView[]; next?: number } = await json(
      cluster,
      `/v1/admin/reshard/${id}/receipts?after=${after}`,
    );
    receipts.push(...page.receipts);
    after = page.next;
  }
  return receipts;
}

function pauseRow(receipts: readonly ReceiptView[]): string {
  const pauses = receipts.map(({ pause_ms: pauseMs }) => pauseMs ?? 0).sort((a, b) => a - b);
  const at = (share: number): string => (pauses[Math.ceil(pauses.length * share) - 1] ?? 0).toFixed(0);
  return `${pauses.length} pauses: p50 ${at(0.5)} ms, p99 ${at(0.99)} ms, longest ${at(1)} ms`;
}

async function grown(cluster: LocalCluster, shards: number, load: LoadOptions | null): Promise<LoadResult | null> {
  const began = performance.now();
  const plan = reshard(cluster, shards);
  const result = load === null ? null : await runLoad(load, plan);
  const { id, state, reason, moves } = await plan;
  const tookSeconds = (performance.now() - began) / 1000;
  const keys = moves.reduce((sum, move) => sum + (move.keys ?? 0), 0);
  if (result !== null) console.log(resultRow(`to ${shards} shards`, result));
  const ended = `${state}${reason === undefined ? '' : `: ${reason}`}`;
  const speed = `${keys} keys in ${tookSeconds.toFixed(1)} s, ${Math.round(keys / tookSeconds)}/s`;
  console.log(`  to ${shards}: ${ended}   ${speed}   ${pauseRow(await receiptsOf(cluster, id))}`);
  return result;
}

async function run(cluster: LocalCluster): Promise<void> {
  if (SHARE === 0) {
    for (const shards of [4, 2]) await grown(cluster, shards, null);
    return;
  }
  const { peak, paced } = await atShareOfPeak(foregroundOn(cluster, KEYS, CLIENTS), SHARE, PEAK_MS);
  console.log(resultRow('peak', peak));
  const before = await runLoad({ ...paced, durationMs: BASE_MS });
  console.log(resultRow(`${SHARE} of peak`, before));
  for (const shards of [4, 2]) {
    const during = await grown(cluster, shards, { ...paced, warmupMs: 0, durationMs: 0 });
    const after = await runLoad({ ...paced, durationMs: BASE_MS });
    console.log(resultRow(`${shards} at rest`, after));
    const times = ({ p99Ms }: LoadResult): string => `${((during?.p99Ms ?? 0) / p99Ms).toFixed(1)}x`;
    console.log(`  p99 ${times(before)} the initial baseline, ${times(after)} the baseline after this reshard`);
  }
}

const cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
try {
  await fillForeground(cluster, KEYS);
  for (let i = 1; i <= flags.runs; i++) await run(cluster);
} finally {
  await cluster.close();
}
