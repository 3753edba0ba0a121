/** Sends admin requests to the controller leader after the fault phase. */
import type { AdminService, Result } from '../../../src/kv/node/index.js';
import { newestLeaderOf } from '../invariants/invariant.js';
import { CALM_LIMIT_MS, type Run } from './run-context.js';

export const TIMEOUT_MS = 5_000;
/** The controller may have started an operation of its own, or may be changing leader. */
const EXPECTED: ReadonlySet<string> = new Set(['conflict', 'no_leader', 'outcome_unknown', 'unavailable']);

type Calls = (admin: AdminService) => Promise<Result<unknown>>[];

/** Sends the requests concurrently and returns their results, or null if the controller has no leader. */
export async function answersOf({ cluster, fail, until }: Run, calls: Calls): Promise<Result<unknown>[] | null> {
  const leader = newestLeaderOf(cluster.replicas(), 0);
  if (leader === undefined) return null;
  const { clock, node } = cluster.node(leader.node);
  const answers: Result<unknown>[] = [];
  clock!.run(() => void Promise.all(calls(node!.admin)).then((all) => answers.push(...all)));
  if (!(await until(() => answers.length > 0, CALM_LIMIT_MS))) fail('admin request timed out');
  return answers;
}

/** Sends valid requests and returns true if all were accepted. An unexpected error fails the run. */
export async function ask(run: Run, calls: Calls): Promise<boolean> {
  const answers = await answersOf(run, calls);
  for (const answer of answers ?? [])
    if (!answer.ok && !EXPECTED.has(answer.error.code))
      run.fail(`admin request rejected with ${answer.error.code}: ${answer.error.detail}`);
  return answers?.every(({ ok }) => ok) === true;
}
