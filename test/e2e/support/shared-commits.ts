/** Shows whether transactions have used the shared commits of feature level 3. */

import { rawRequest } from '../../../src/kv/chaos/support/raw-http.js';
import type { LocalCluster } from './local-cluster.js';

/** Returns the shared commits that the running nodes have begun, or the transactions in them. */
export async function countShared({ running }: LocalCluster, what: 'commits' | 'members'): Promise<number> {
  const pattern = new RegExp(`^quorate_txn_shared_${what}_total\\S* (\\d+)$`, 'm');
  const responses = await Promise.all(running.map((node) => rawRequest(node.http, '/metrics')));
  return responses.reduce((sum, { body }) => sum + Number(pattern.exec(String(body))![1]), 0);
}
