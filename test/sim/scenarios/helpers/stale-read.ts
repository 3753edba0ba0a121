/** Checks a bounded stale read of a key that was written longer ago than the bound. */
import type { Stage } from '../scenario.js';
import { done, PATIENCE_MS } from './client-requests.js';

const BOUND_MS = 1_000;

/** Sends the read immediately. If the write was `acknowledged`, a 404 fails the run. */
export async function readsStale(stage: Stage, node: string, key: string, acknowledged: boolean): Promise<void> {
  const url = `http://${node}:80/v1/kv/${encodeURIComponent(key)}?consistency=stale&max_staleness=${BOUND_MS}ms`;
  const read = stage.http.send({ method: 'GET', url, headers: {}, timeoutMs: PATIENCE_MS });
  const answer = await done(stage, `a stale read at ${node}`, read);
  if (acknowledged && answer?.status === 404)
    stage.fail(`a read at ${node} with max staleness ${BOUND_MS} ms missed ${key}, written seconds ago`);
}
