/** Sends admin requests to the controller leader after the fault phase. */
import type { AdminService, Result } from '../../../src/kv/node/index.ts';
import { newestLeaderOf } from '../invariants/invariant.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from './run-context.ts';

export const TIMEOUT_MS = 5_000;
/** The controller may have started an operation of its own, or may be changing leader. */
const EXPECTED_ERRORS: ReadonlySet<string> = new Set(['conflict', 'no_leader', 'outcome_unknown', 'unavailable']);

type Calls = (admin: AdminService) => Promise<Result<unknown>>[];

/** Sends the requests concurrently and returns their results, or null if the controller has no leader. */
export async function callAdmin({ cluster, fail, until }: RunContext, calls: Calls): Promise<Result<unknown>[] | null> {
  const leader = newestLeaderOf(cluster.replicas(), 0);
  if (leader === undefined) return null;
  const { clock, node } = cluster.node(leader.node);
  const results: Result<unknown>[] = [];
  clock!.run(() => void Promise.all(calls(node!.admin)).then((all) => results.push(...all)));
  if (!(await until(() => results.length > 0, RECOVERY_TIMEOUT_MS))) fail('admin request timed out');
  return results;
}

/** Sends valid requests and returns true if all were accepted. An unexpected error fails the run. */
export async function submitAdmin(run: RunContext, calls: Calls): Promise<boolean> {
  const results = await callAdmin(run, calls);
  for (const result of results ?? [])
    if (!result.ok && !EXPECTED_ERRORS.has(result.error.code))
      run.fail(`admin request rejected with ${result.error.code}: ${result.error.detail}`);
  return results?.every(({ ok }) => ok) === true;
}
