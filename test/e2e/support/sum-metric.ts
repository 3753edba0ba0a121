/** Reads a counter of a whole cluster. */
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import type { LocalCluster } from './local-cluster.ts';

/**
 * Sums one series over the running nodes. Throws if a node does not report it.
 * @param series a regular expression for the metric's name and labels
 */
export async function sumMetric({ running }: LocalCluster, series: string): Promise<number> {
  const pattern = new RegExp(`^${series} (\\d+)$`, 'm');
  const responses = await Promise.all(running.map((node) => rawRequest(node.http, '/metrics')));
  return responses.reduce((sum, { body }) => sum + Number(pattern.exec(String(body))![1]), 0);
}
