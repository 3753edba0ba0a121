/** Checks a bounded stale read of a key that was written longer ago than the bound. */
import type { ScenarioContext } from '../scenario.ts';
import { complete, REQUEST_TIMEOUT_MS } from './client-requests.ts';

const BOUND_MS = 1_000;

/** Sends the read immediately. If the write was `acknowledged`, a 404 fails the run. */
export async function checkStaleRead(
  context: ScenarioContext,
  node: string,
  key: string,
  acknowledged: boolean,
): Promise<void> {
  const url = `http://${node}:80/v1/kv/${encodeURIComponent(key)}?consistency=stale&max_staleness=${BOUND_MS}ms`;
  const read = context.http.send({ method: 'GET', url, headers: {}, timeoutMs: REQUEST_TIMEOUT_MS });
  const result = await complete(context, `a stale read at ${node}`, read);
  if (acknowledged && result?.status === 404)
    context.fail(`a read at ${node} with max staleness ${BOUND_MS} ms missed ${key}, written seconds ago`);
}
