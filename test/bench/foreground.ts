/** Client load during a reshard or snapshot benchmark: 50% writes, 50% reads, small values, one node per client. */
import type { LocalCluster } from '../e2e/support/local-cluster.js';
import { type LoadOptions, type LoadResult, runLoad, type Target } from './http-load.js';

const VALUE = Buffer.alloc(100, 'v');
const FILLERS = 64;

export type Foreground = Omit<LoadOptions, 'durationMs'>;

const path = (i: number): string => `/v1/kv/bench/${i.toString(36)}`;

export const targetOf = (endpoint: string): Target => {
  const { hostname, port } = new URL(endpoint);
  return { host: hostname, port: Number(port) };
};

/** Writes every key before measuring, so that no GET returns 404. */
export async function fillForeground(
  cluster: LocalCluster,
  keys: number,
  valueAt?: (i: number) => Buffer,
): Promise<void> {
  let next = 0;
  const through = new Set<number>();
  let done = (): void => {};
  const over = new Promise<void>((resolve) => {
    done = resolve;
  });
  const target = targetsOf(cluster);
  const request = (connection: number): Buffer => {
    const i = next++;
    // A client requests more only after its last response. Rewrite the first keys until all clients have finished.
    if (i >= keys && through.add(connection).size === FILLERS) done();
    return putOf(target(connection), path(i % keys), valueAt?.(i % keys));
  };
  const { errors } = await runLoad({ connections: FILLERS, warmupMs: 0, durationMs: 0, target, request }, over);
  if (errors > 0) throw new Error(`failed to write ${errors} of ${keys} keys`);
}

const targetsOf = (cluster: LocalCluster): LoadOptions['target'] => {
  const targets = cluster.endpoints.map(targetOf);
  return (connection) => targets[connection % targets.length]!;
};

function putOf({ host, port }: Target, key: string, value: Buffer = VALUE): Buffer {
  const head = `PUT ${key} HTTP/1.1\r\nHost: ${host}:${port}\r\nContent-Length: ${value.length}\r\n\r\n`;
  return Buffer.concat([Buffer.from(head), value]);
}

/** Builds the load for the cluster's current nodes. */
export function foregroundOn(cluster: LocalCluster, keys: number, clients: number): Foreground {
  const target = targetsOf(cluster);
  const request = (connection: number): Buffer => {
    const { host, port } = target(connection);
    const key = path(Math.floor(Math.random() * keys));
    if (Math.random() < 0.5) return Buffer.from(`GET ${key} HTTP/1.1\r\nHost: ${host}:${port}\r\n\r\n`);
    return putOf({ host, port }, key);
  };
  return { connections: clients, warmupMs: 1_000, target, request };
}

/** Measures peak throughput after a warm-up, and returns the load throttled to a fraction of it. */
export async function atShareOfPeak(
  load: Foreground,
  share: number,
  durationMs: number,
): Promise<{ readonly peak: LoadResult; readonly paced: Foreground }> {
  await runLoad({ ...load, durationMs });
  const peak = await runLoad({ ...load, durationMs });
  return { peak, paced: { ...load, intervalMs: (1000 * load.connections) / (share * peak.perSecond) } };
}

export const resultRow = (what: string, { perSecond, p50Ms, p99Ms, p999Ms, maxMs, errors }: LoadResult): string =>
  `${what.padEnd(14)}${String(perSecond).padStart(7)}/s   p50 ${p50Ms.toFixed(1)} ms   p99 ${p99Ms.toFixed(1)} ms   p99.9 ${p999Ms.toFixed(1)} ms   max ${maxMs.toFixed(0)} ms   failed ${errors}`;
