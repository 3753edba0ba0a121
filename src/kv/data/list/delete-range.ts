/**
 * Deletes the first keys of a range: lists them, then deletes them in a batch. Held locks and the counters of logs are
 * kept, and the request that finds nothing else to delete fails with `lock_held` or `log_protected`.
 */
import type { Clock } from '../../../raft/index.ts';
import { LIST_KEYS } from '../../api/data/key-range.ts';
import { isProtectedKey } from '../../api/errors.ts';
import type {
  ApiError,
  DeleteRangeOutcome,
  DeleteRangeRequest,
  KvRequest,
  KvService,
  ListedItem,
  RequestContext,
} from '../../api/index.ts';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';

const CANCELLED: ApiError = { code: 'unavailable', detail: 'the request was cancelled' };
const ONLY_COUNTERS: ApiError = {
  code: 'log_protected',
  detail: 'only the counters of logs remain in the range; they are kept, so that no position is used twice',
};

const deletionOf = ({ key }: ListedItem): KvRequest => ({
  kind: 'delete',
  key,
  condition: { kind: 'none' },
  idempotency: null,
});

export async function deleteRange(
  kv: Pick<KvService, 'list' | 'batch' | 'checkDeletable'>,
  clock: Pick<Clock, 'monotonicMs'>,
  { start, end, cursor = null }: DeleteRangeRequest,
  context: RequestContext,
): Promise<DeleteRangeOutcome> {
  if (end !== null && start.compare(end) >= 0) return { kind: 'deleted', count: 0, more: false };
  const deadlineMs = clock.monotonicMs() + context.timeoutMs;
  const remaining = () => ({ ...context, noForward: false, timeoutMs: Math.ceil(deadlineMs - clock.monotonicMs()) });
  const refusal = await kv.checkDeletable([{ start, end }], context.timeoutMs);
  if (refusal !== null) return { kind: 'failed', error: refusal };
  let count = 0;
  let heldLock: ApiError | undefined;
  /** Nothing but counters is left before this key. A range can have millions, which must not be read again each time. */
  let passed = cursor;
  const more = (): DeleteRangeOutcome => ({ kind: 'deleted', count, more: true, ...(passed && { cursor: passed }) });
  /** The error promises that nothing was applied. If keys have been deleted, it is left to the client's next request. */
  const stoppedBy = (error: ApiError): DeleteRangeOutcome => (count === 0 ? { kind: 'failed', error } : more());
  let hasCounters = cursor !== null;
  let next: Buffer | null = cursor ?? start;
  // The next request starts at the first key again, or at the cursor. This one must therefore get past empty pages and
  // held locks, and delete enough keys behind the locks that the next request is worth reading them once more.
  while (next !== null && count < (heldLock ? MAX_BATCH_OPS / 2 : 1)) {
    if (passed !== cursor && remaining().timeoutMs < context.timeoutMs / 2) return more();
    const page = await kv.list({ ...LIST_KEYS, start: next, end, limit: MAX_BATCH_OPS - count }, remaining());
    if (page.kind === 'failed') return stoppedBy(page.error);
    if (context.isCancelled?.()) return stoppedBy(CANCELLED);
    next = page.next;
    const others = page.items.filter(({ stamp }) => !stamp?.isCounter);
    const outcomes = await kv.batch(others.map(deletionOf), { ...remaining(), isUnordered: true });
    count += outcomes.filter(({ kind }) => kind === 'deleted').length;
    const errors = outcomes.flatMap((outcome) => (outcome.kind === 'failed' ? [outcome.error] : []));
    const unknown = errors.find(({ code }) => code === 'outcome_unknown');
    if (unknown !== undefined) return { kind: 'failed', error: unknown };
    const failure = errors.find((error) => !isProtectedKey(error));
    if (failure !== undefined) return stoppedBy(failure);
    heldLock ??= errors.find(({ code }) => code === 'lock_held');
    hasCounters ||= others.length < page.items.length || errors.some(({ code }) => code === 'log_protected');
    if (hasCounters && heldLock === undefined) passed = next ?? passed;
  }
  if (heldLock !== undefined)
    return stoppedBy({ ...heldLock, detail: `only held locks remain in the range: ${heldLock.detail}` });
  if (next !== null) return more();
  return hasCounters ? stoppedBy(ONLY_COUNTERS) : { kind: 'deleted', count, more: false };
}
