/**
 * `npm run bench`: measures PUT and GET of 100-byte values against three local nodes with two shards. Results are
 * compared with a bare `node:http` server, and with etcd if it is on the PATH.
 */
import { slotOfKey } from '../../src/shardctrl/index.js';
import { readFlags, valued, whole, wholeNumber } from '../command-line.js';
import { LocalCluster } from '../e2e/support/local-cluster.js';
import { startBareHttp } from './bare-http.js';
import { findEtcd, runEtcd } from './etcd.js';
import { targetOf } from './foreground.js';
import { type LoadResult, runLoad, type Target } from './http-load.js';

const KEYS = 20_000;
const VALUE = Buffer.alloc(100, 'v');

interface Route {
  readonly target: Target;
  readonly keys: readonly string[];
}

const flags = readFlags(
  {
    script: 'bench',
    about: 'Measure PUT and GET of 100-byte values on three local nodes, and on etcd if installed.',
  },
  {
    seconds: { ...whole('duration of each case'), default: '8' },
    connections: {
      ...valued('connection counts to measure', (text) => text.split(',').map((count) => wholeNumber(count, 1))),
      default: '1,16,64,256',
    },
    spread: { type: 'boolean', default: false, describe: 'send requests to any node instead of the shard leader' },
  },
);
const durationMs = flags.seconds * 1000;
const counts = flags.connections;

/** Routes each key to its shard leader, as the client library does, or to any node with --spread. */
async function routesOf(cluster: LocalCluster): Promise<Route[]> {
  const view = await cluster.clusterView();
  const owner = new Map<number, string>();
  for (const shard of view.shards) {
    for (const range of shard.slots.split(',')) {
      const [first, last] = range.split('-').map(Number);
      for (let slot = first!; slot <= (last ?? first!); slot++) owner.set(slot, shard.leader!);
    }
  }
  const keys = Array.from({ length: KEYS }, (_, i) => `bench/${i.toString(36)}`);
  return cluster.nodes
    .map((node) => ({
      target: targetOf(node.http),
      keys: flags.spread ? keys : keys.filter((key) => owner.get(slotOfKey(Buffer.from(key))) === node.id),
    }))
    .filter((route) => route.keys.length > 0);
}

function requestsOf(routes: readonly Route[], method: 'PUT' | 'GET'): (connection: number) => Buffer {
  const prebuilt = routes.map(({ keys, target }) =>
    keys.map((key) => {
      const head = `${method} /v1/kv/${key} HTTP/1.1\r\nHost: ${target.host}:${target.port}\r\n`;
      return method === 'PUT'
        ? Buffer.concat([Buffer.from(`${head}Content-Length: ${VALUE.length}\r\n\r\n`), VALUE])
        : Buffer.from(`${head}\r\n`);
    }),
  );
  return (connection) => {
    const requests = prebuilt[connection % prebuilt.length]!;
    return requests[Math.floor(Math.random() * requests.length)]!;
  };
}

/** Writes every key before measuring, so that no GET returns 404. */
async function fill(routes: readonly Route[]): Promise<void> {
  const pending = routes.flatMap(({ target, keys }) =>
    keys.map((key) => `http://${target.host}:${target.port}/v1/kv/${key}`),
  );
  const writer = async (): Promise<void> => {
    for (let url = pending.pop(); url !== undefined; url = pending.pop()) {
      const answer = await fetch(url, { method: 'PUT', body: VALUE });
      if (!answer.ok) throw new Error(`PUT ${url}: ${answer.status} ${await answer.text()}`);
      await answer.arrayBuffer();
    }
  };
  await Promise.all(Array.from({ length: 64 }, writer));
}

const cell = (text: string | number, width: number): string => String(text).padStart(width);

function print(
  name: string,
  connections: number,
  result: LoadResult,
  bare: LoadResult,
  baseline: LoadResult | null,
): void {
  const ofBare = `${((100 * result.perSecond) / bare.perSecond).toFixed(0)} % of bare node:http (${bare.perSecond}/s)`;
  const ratio =
    baseline === null ? '' : `   ${(result.perSecond / baseline.perSecond).toFixed(2)}x etcd (${baseline.perSecond}/s)`;
  console.log(
    `${name.padEnd(5)}${cell(connections, 6)}${cell(result.perSecond, 10)}/s   p50${cell(result.p50Ms.toFixed(2), 8)} ms   p99${cell(result.p99Ms.toFixed(2), 8)} ms   p99.9${cell(result.p999Ms.toFixed(2), 8)} ms   errors ${result.errors}   ${ofBare}${ratio}`,
  );
}

/** Warm-up lets the JIT compiler and heap sizes settle before measuring. */
const HEAT_MS = 6_000;

const cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
const etcd = findEtcd();
if (etcd === null) console.log('etcd not found on the PATH; skipping the comparison');
const bare = await startBareHttp();
try {
  const routes = await routesOf(cluster);
  const target = (connection: number): Target => routes[connection % routes.length]!.target;
  await fill(routes);
  for (const method of ['PUT', 'GET'] as const) {
    const heat = { connections: 64, warmupMs: 0, durationMs: HEAT_MS, request: requestsOf(routes, method) };
    await runLoad({ ...heat, target });
    await bare.run({ ...heat, durationMs: HEAT_MS / 2 });
    for (const connections of counts) {
      const request = requestsOf(routes, method);
      const load = { connections, warmupMs: 1_500, durationMs, request };
      const result = await runLoad({ ...load, target });
      const floor = await bare.run(load);
      const baseline = etcd === null ? null : await runEtcd(etcd, method, connections, durationMs, VALUE);
      print(method, connections, result, floor, baseline);
    }
  }
} finally {
  bare.close();
  await cluster.close();
}
