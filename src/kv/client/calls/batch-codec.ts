/** Joins calls into a `POST /v1/batch`, and splits its outcome into one attempt per call. */
import type { OpResult } from '../../api/index.ts';
import { readResults } from '../responses.ts';
import { classifyAttempt } from './attempt-outcome.ts';
import { type Attempt, type Call, type CallResponse, jsonBody } from './call.ts';

const NO_BODY = Buffer.alloc(0);

/** All calls must have `toOp`, and the same shard and retry safety. */
export function batchCall(calls: readonly Call[]): Call {
  const { slot, safety } = calls[0]!;
  const query = calls.some((call) => call.isUnordered) ? ['ordered=false'] : [];
  const ops = calls.map((call) => call.toOp!(call));
  return { method: 'POST', path: '/v1/batch', query, ...jsonBody({ ops }), slot, safety };
}

function responseOf(result: OpResult, { headers }: CallResponse): CallResponse {
  const { status, error, revision } = result;
  if (error === undefined) return { status, headers, body: NO_BODY, result };
  return {
    status,
    headers: { ...headers, etag: revision && `"${revision}"` },
    body: Buffer.from(JSON.stringify(error)),
  };
}

/** Returns one attempt per call. If the batch failed as a whole, so did each call. */
export function splitBatch(attempt: Attempt, count: number): Attempt[] {
  const { base } = attempt;
  if (attempt.kind !== 'response' || classifyAttempt(attempt) !== null) return Array(count).fill(attempt);
  try {
    return readResults(attempt.response, count).map((result) => ({
      kind: 'response',
      base,
      response: responseOf(result, attempt.response),
    }));
  } catch (error) {
    return Array(count).fill({ kind: 'failure', base, error });
  }
}
