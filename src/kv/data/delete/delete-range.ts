/**
 * Deletes the first keys of a range, a listed page at a time. Held locks and the counters of logs are kept, and the
 * request that finds nothing else to delete fails with `lock_held` or `log_protected`.
 */

import * as z from 'zod';
import { LEVEL_6 } from '../../../shardctrl/index.ts';
import { LIST_KEYS } from '../../api/data/key-range.ts';
import { isProtectedKey } from '../../api/errors.ts';
import type { ApiError, DeleteRangeOutcome, DeleteRangeRequest, KvService, RequestContext } from '../../api/index.ts';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';
import { ok } from '../../api/result.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { type Confirm, type DeleteListedOptions, deleteListed } from './delete-listed.ts';
import { deleteOnce } from './outcome-record.ts';

export type DeleteRangeOptions = DeleteListedOptions & Pick<KvService, 'list' | 'checkDeletable'>;

const CANCELLED: ApiError = { code: 'unavailable', detail: 'the request was cancelled' };
const ONLY_COUNTERS: ApiError = {
  code: 'log_protected',
  detail: 'only the counters of logs remain in the range; they are kept, so that no position is used twice',
};

const base64 = z.codec(z.base64(), z.instanceof(Buffer), {
  decode: (text) => Buffer.from(text, 'base64'),
  encode: (key) => key.toString('base64'),
});
const schema: z.ZodType<Exclude<DeleteRangeOutcome, { kind: 'failed' }>> = z.object({
  kind: z.literal('deleted'),
  count: z.int(),
  more: z.boolean(),
  cursor: z.object({ key: base64, hasCounters: z.boolean() }).exactOptional(),
});

export async function deleteRange(
  options: DeleteRangeOptions,
  request: DeleteRangeRequest,
  context: RequestContext,
): Promise<DeleteRangeOutcome> {
  const { start, end, idempotency } = request;
  if (end !== null && start.compare(end) >= 0) return { kind: 'deleted', count: 0, more: false };
  const deadline = new Deadline(options.clock, context.timeoutMs);
  const remaining = () => ({ ...context, noForward: false, timeoutMs: deadline.limit(context.timeoutMs) });
  const refusal = await options.checkDeletable([{ start, end }], context.timeoutMs);
  if (refusal !== null) return { kind: 'failed', error: refusal };
  const result = await deleteOnce(options, { start, idempotency, schema, remaining }, async (confirm) => {
    const outcome = await deleteFirstKeys(options, request, remaining, confirm);
    return outcome.kind === 'failed' ? { ok: false, error: outcome.error } : ok(outcome);
  });
  if (!result.ok) return { kind: 'failed', error: result.error };
  // Below level 6, the next request may go to a node of the previous release, which rejects a cursor.
  const { cursor: _, ...withoutCursor } = result.value;
  return options.requireLevel(LEVEL_6, 'a cursor') === null ? result.value : withoutCursor;
}

/** @param remaining returns the request's context with the time that is left */
async function deleteFirstKeys(
  options: DeleteRangeOptions,
  { start, end, cursor }: DeleteRangeRequest,
  remaining: () => RequestContext,
  confirm?: Confirm,
): Promise<DeleteRangeOutcome> {
  const { timeoutMs, isCancelled } = remaining();
  const first = cursor?.key ?? start;
  let count = 0;
  let heldLock: ApiError | undefined;
  let hasCounters = cursor?.hasCounters ?? false;
  /**
   * Nothing but counters is left before this key. Reading those again would make the whole deletion quadratic, and so
   * would stepping over the deleted rows, whose values stay in the engine until they are compacted.
   */
  let passed = first;
  const more = (): DeleteRangeOutcome => ({ kind: 'deleted', count, more: true, cursor: { key: passed, hasCounters } });
  /** The error promises that nothing was applied. If keys have been deleted, it is left to the client's next request. */
  const stoppedBy = (error: ApiError): DeleteRangeOutcome => (count === 0 ? { kind: 'failed', error } : more());
  let next: Buffer | null = first;
  // The next request starts at the cursor, or without one at the first key again. This one must therefore get past empty
  // pages and held locks, and delete enough keys behind the locks that the next request is worth reading them once more.
  while (next !== null && count < (heldLock ? MAX_BATCH_OPS / 2 : 1)) {
    if (hasCounters && !passed.equals(first) && remaining().timeoutMs < timeoutMs / 2) return more();
    const page = await options.list({ ...LIST_KEYS, start: next, end, limit: MAX_BATCH_OPS - count }, remaining());
    if (page.kind === 'failed') return stoppedBy(page.error);
    if (isCancelled?.()) return stoppedBy(CANCELLED);
    next = page.next;
    const others = page.items.filter(({ stamp }) => !stamp?.isCounter);
    const { count: deleted, left } = await deleteListed(options, others, remaining(), confirm);
    count += deleted;
    const errors = left.map(({ error }) => error);
    hasCounters ||= others.length < page.items.length || errors.some(({ code }) => code === 'log_protected');
    if (heldLock === undefined)
      passed = left.find(({ error }) => error.code !== 'log_protected')?.key ?? next ?? passed;
    const unknown = errors.find(({ code }) => code === 'outcome_unknown');
    if (unknown !== undefined) return { kind: 'failed', error: unknown };
    const failure = errors.find((error) => !isProtectedKey(error));
    if (failure !== undefined) return stoppedBy(failure);
    heldLock ??= errors.find(({ code }) => code === 'lock_held');
  }
  if (heldLock !== undefined)
    return stoppedBy({
      ...heldLock,
      detail: `only held locks ${hasCounters ? 'and the counters of logs ' : ''}remain in the range: ${heldLock.detail}`,
    });
  if (next !== null) return more();
  return hasCounters ? stoppedBy(ONLY_COUNTERS) : { kind: 'deleted', count, more: false };
}
