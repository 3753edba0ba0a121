/** What the tests of workers share. */
import { readFileSync, writeFileSync } from 'node:fs';
import { parse, stringify } from 'yaml';
import type { ClusterView } from '../../../src/kv/api/index.ts';
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { runOn } from '../support/test-cluster.ts';

export const SETTLE_MS = 120_000;

export function setWorkers({ configFile }: LocalNode, workers: number): void {
  writeFileSync(configFile, stringify({ ...parse(readFileSync(configFile, 'utf8')), workers }));
}

export const whenStrict = (cluster: LocalCluster): Promise<unknown> =>
  until('status --strict to succeed', SETTLE_MS, async () => {
    const { exit, err } = await runOn(cluster, ['status', '--strict']);
    if (exit !== 0) throw new Error(err);
    return true;
  });

export const whenView = (
  cluster: LocalCluster,
  what: string,
  holds: (view: ClusterView) => boolean,
): Promise<ClusterView> =>
  until(what, SETTLE_MS, async () => {
    const view = await cluster.clusterView();
    if (!holds(view)) throw new Error(view.health);
    return view;
  });

export const workerCounts = ({ nodes }: ClusterView): number[] => nodes.map(({ workers }) => workers!.length);

/** Sends a request on a new connection, and so to the next worker. */
export const requestAnew = (node: LocalNode, path: string, headers: Record<string, string> = {}) =>
  rawRequest(node.http, path, { headers: { ...headers, Connection: 'close' }, timeoutMs: 5_000 });

/** The workers that get some of a few new connections. */
export async function acceptingWorkers(node: LocalNode): Promise<number[]> {
  const workers = new Set<number>();
  for (let i = 0; i < 9; i++) workers.add(Number((await requestAnew(node, '/livez')).headers['x-quorate-worker']));
  return [...workers].sort();
}
