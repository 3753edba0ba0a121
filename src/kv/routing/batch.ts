/**
 * Runs a batch as independent router operations, so that each is retried under the same rules as a single request.
 * Operations on one key run one after another; all others start together and share messages and log writes.
 */
import type { Clock } from '../../raft/index.js';
import { ERRORS } from '../api/errors.js';
import type { KvOutcome, KvRequest, KvService, RequestContext } from '../api/index.js';

interface BatchOptions {
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly router: Pick<KvService, 'execute'>;
}

const notAttempted = (cause: string): KvOutcome => ({
  kind: 'failed',
  error: { code: 'unavailable', detail: `not attempted: ${cause}` },
});
const BLOCKED = notAttempted('an earlier operation on this key did not complete');
const TIMED_OUT = notAttempted('earlier operations on this key used up the timeout');

/** True if the operation may still be applied, by itself or through a retry. Later ones must not overtake it. */
const isUnsettled = (outcome: KvOutcome): boolean =>
  outcome.kind === 'failed' && (ERRORS[outcome.error.code].retryable || outcome.error.code === 'outcome_unknown');

/** Returns the positions of the requests, grouped by key. */
function positionsByKey(requests: readonly KvRequest[]): number[][] {
  const groups = new Map<string, number[]>();
  for (const [position, { key }] of requests.entries()) {
    const name = key.toString('latin1');
    const group = groups.get(name);
    if (group === undefined) groups.set(name, [position]);
    else group.push(position);
  }
  return [...groups.values()];
}

/** Resolves to one outcome per request, within the timeout of `context`. */
export async function runBatch(
  { clock, router }: BatchOptions,
  requests: readonly KvRequest[],
  context: RequestContext,
): Promise<KvOutcome[]> {
  const deadlineMs = clock.monotonicMs() + context.timeoutMs;
  const outcomes = requests.map(() => BLOCKED);

  function run(request: KvRequest, isFirst: boolean): KvOutcome | Promise<KvOutcome> {
    const remaining = isFirst ? context : { ...context, timeoutMs: Math.ceil(deadlineMs - clock.monotonicMs()) };
    return remaining.timeoutMs <= 0 ? TIMED_OUT : new Promise((done) => router.execute(request, remaining, done));
  }

  async function runInOrder(positions: readonly number[]): Promise<void> {
    for (const position of positions) {
      const outcome = await run(requests[position]!, position === positions[0]);
      outcomes[position] = outcome;
      if (isUnsettled(outcome)) return;
    }
  }

  await Promise.all(positionsByKey(requests).map(runInOrder));
  return outcomes;
}
