/**
 * Runs the operations of a batch, each with its own outcome. By default, operations on one key run one after another.
 * All others start together, and share messages and log entries (see joined-writes.ts and bundle.ts).
 */
import type { Clock } from '../../../raft/index.ts';
import { ERRORS } from '../../api/errors.ts';
import type { KvOutcome, KvRequest, KvService } from '../../api/index.ts';
import { UNCOUNTED_BYTES, UNLIMITED } from '../../api/limits/allowance.ts';
import { BATCH_READ_BYTES } from './bundle.ts';
import type { Router } from './router.ts';

interface BatchOptions {
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly router: Pick<Router, 'execute' | 'newBatch'>;
  readonly shardOf: KvService['shardOf'];
}

const notAttempted = (cause: string): KvOutcome => ({
  kind: 'failed',
  error: { code: 'unavailable', detail: `not attempted: ${cause}` },
});
const BLOCKED = notAttempted('an earlier operation on this key did not complete');
const TIMED_OUT = notAttempted('earlier operations on this key used up the timeout');
const CANCELLED = notAttempted('the request was cancelled');
/** A value that was read is in memory three times: as a buffer, as text, and in the response. */
const RESERVATION_FACTOR = 3;
const OVERFLOW: KvOutcome = {
  kind: 'failed',
  error: {
    code: 'overloaded',
    detail: `the batch has read ${BATCH_READ_BYTES} bytes; read this key in another request`,
  },
};

/** True if the operation may still be applied, by itself or through a retry. Later ones must not overtake it. */
const isUnsettled = (outcome: KvOutcome): boolean =>
  outcome.kind === 'failed' && (ERRORS[outcome.error.code].retryable || outcome.error.code === 'outcome_unknown');

/** Returns the positions of the requests, grouped by key. */
function positionsByKey(requests: readonly KvRequest[]): number[][] {
  const chains = new Map<string, number[]>();
  for (const [position, { key }] of requests.entries()) {
    const name = key.toString('latin1');
    const chain = chains.get(name);
    if (chain === undefined) chains.set(name, [position]);
    else chain.push(position);
  }
  return [...chains.values()];
}

/** Resolves to one outcome per request, within the timeout of `context`. */
export async function runBatch(
  { clock, router, shardOf }: BatchOptions,
  requests: readonly KvRequest[],
  context: Parameters<KvService['batch']>[1],
): Promise<KvOutcome[]> {
  const deadlineMs = clock.monotonicMs() + context.timeoutMs;
  const outcomes = requests.map(() => BLOCKED);
  const batch = router.newBatch(context);
  // Batches queue for memory by their first key's shard, so that those for an unavailable shard delay no others.
  const values = (context.allowance ?? UNLIMITED).reservation(
    `batch values ${requests[0] && shardOf(requests[0].key)}`,
  );
  // Reserve memory in advance. Otherwise concurrent batches of large values could each run out of it halfway.
  const reservedBytes = requests.some(({ kind }) => kind === 'get')
    ? RESERVATION_FACTOR * (values.recentBytes ?? 0)
    : 0;
  if (reservedBytes > UNCOUNTED_BYTES && !(await values.reserve(reservedBytes, context.timeoutMs / 2))) {
    return requests.map(() => ({ kind: 'failed', error: values.rejection }));
  }
  const first = { ...context, timeoutMs: Math.max(1, Math.ceil(deadlineMs - clock.monotonicMs())) };
  let readBytes = 0;

  function withinLimit(outcome: KvOutcome): KvOutcome {
    if (outcome.kind !== 'found') return outcome;
    if (batch.overflow !== null) return batch.overflow;
    readBytes += outcome.value.length;
    if (readBytes > reservedBytes && !values.trySet(readBytes)) {
      batch.overflow = { kind: 'failed', error: values.rejection };
      return batch.overflow;
    }
    if (readBytes >= BATCH_READ_BYTES) batch.overflow = OVERFLOW;
    return outcome;
  }

  /** Starts the operation at `positions[i]`, and the later ones on its key as their predecessors end. */
  function runInOrder(positions: readonly number[], i: number, done: () => void): void {
    const position = positions[i]!;
    const finish = (outcome: KvOutcome): void => {
      outcomes[position] = withinLimit(outcome);
      if (i + 1 === positions.length || isUnsettled(outcomes[position])) done();
      // Start the next operation in a microtask, because this callback can run while a replica is applying entries.
      else void Promise.resolve().then(() => runInOrder(positions, i + 1, done));
    };
    const request = requests[position]!;
    if (i === 0) return router.execute(request, first, finish, batch);
    const timeoutMs = Math.ceil(deadlineMs - clock.monotonicMs());
    if (timeoutMs <= 0) return finish(TIMED_OUT);
    if (context.isCancelled?.()) return finish(CANCELLED);
    // A stale read could miss the effect of its predecessor.
    const isStale = request.kind === 'get' && request.consistency === 'stale';
    const successor = isStale ? ({ ...request, consistency: 'linearizable' } as const) : request;
    router.execute(successor, { ...context, timeoutMs }, finish, batch);
  }

  const chains = context.isUnordered ? requests.map((_, position) => [position]) : positionsByKey(requests);
  await new Promise<void>((resolve) => {
    let running = chains.length;
    const done = (): void => void (--running === 0 && resolve());
    for (const positions of chains) runInOrder(positions, 0, done);
    if (chains.length === 0) resolve();
  });
  if (readBytes > 0 || reservedBytes > 0) values.record(readBytes);
  return outcomes;
}
