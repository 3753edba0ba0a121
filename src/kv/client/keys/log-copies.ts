/**
 * Sends the puts that copy the records of a log. Only a batch takes their stamps. They bypass the coalescer, whose
 * requests can overtake each other: an entry that arrived early would show the log's readers a gap.
 */
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';
import { classifyAttempt, type FailedAttempt } from '../calls/attempt-outcome.ts';
import { batchCall, splitBatch } from '../calls/batch-codec.ts';
import type { Attempt, Call } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { QuorateError } from '../errors.ts';
import { readOperation } from '../responses.ts';
import type { CallOptions } from '../types.ts';

type Settled = PromiseSettledResult<unknown>;

/** Keeps a request under the limit of 4 MiB, also in base64. */
const MAX_REQUEST_BYTES = 2 * 1024 * 1024;
const FIELDS_BYTES = 512;

/** Repeats the whole request while any of its puts can be retried. A copy overwrites nothing, so that is safe. */
async function sendRequest(context: ClientContext, calls: readonly Call[], options: CallOptions): Promise<Settled[]> {
  const results: Settled[] = [];
  function review(attempt: Attempt): Attempt {
    let retried: { readonly part: Attempt; readonly failure: FailedAttempt } | undefined;
    if (classifyAttempt(attempt) !== null) return attempt;
    for (const [i, part] of splitBatch(attempt, calls.length).entries()) {
      if (results[i] !== undefined) continue;
      const failure = classifyAttempt(part);
      if (failure?.retry === 'never') results[i] = { status: 'rejected', reason: new QuorateError(failure.problem) };
      else if (failure !== null) retried = retried?.failure.maybeApplied ? retried : { part, failure };
      else if (part.kind === 'response')
        results[i] = { status: 'fulfilled', value: readOperation('put', part.response) };
    }
    return retried?.part ?? attempt;
  }
  try {
    return await context.caller.call({ ...batchCall(calls), safety: 'repeatable', review }, options, () => results);
  } catch (reason) {
    return calls.map((_, i) => results[i] ?? { status: 'rejected', reason });
  }
}

/** Sends one request at a time, in the order of the calls. */
export async function sendCopies(context: ClientContext, calls: readonly Call[], options: CallOptions) {
  const results: Settled[] = [];
  while (results.length < calls.length) {
    let bytes = 0;
    const fits = ({ path, body }: Call, i: number): boolean => {
      bytes += path.length + body!.length + FIELDS_BYTES;
      return i === 0 || bytes <= MAX_REQUEST_BYTES;
    };
    const next = calls.slice(results.length, results.length + MAX_BATCH_OPS).filter(fits);
    results.push(...(await sendRequest(context, next, options)));
  }
  return results;
}
