/** A stale read with a bound, of a key that was written longer ago than that. */
import type { Stage } from '../scenario.js';
import { done, PATIENCE_MS } from './client-requests.js';

const BOUND_MS = 1_000;

/** It is sent at once. `acknowledged`: the write was, so the run fails where the key is said to be missing. */
export async function readsStale(stage: Stage, node: string, key: string, acknowledged: boolean): Promise<void> {
  const url = `http://${node}:80/v1/kv/${encodeURIComponent(key)}?consistency=stale&max_staleness=${BOUND_MS}ms`;
  const read = stage.http.send({ method: 'GET', url, headers: {}, timeoutMs: PATIENCE_MS });
  const answer = await done(stage, `a stale read at ${node}`, read);
  if (acknowledged && answer?.status === 404)
    stage.fail(`${key} was acknowledged seconds ago, and a read at ${node} that may be ${BOUND_MS} ms old lacks it`);
}
