/**
 * Deletes the first keys of a range: lists them, then deletes them in a batch. Held locks are kept, and the request that
 * finds nothing else to delete fails with `lock_held`.
 */
import type { Clock } from '../../../raft/index.ts';
import { LIST_KEYS } from '../../api/data/key-range.ts';
import type {
  ApiError,
  DeleteRangeOutcome,
  KeyRange,
  KvRequest,
  KvService,
  ListedItem,
  RequestContext,
} from '../../api/index.ts';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';

const CANCELLED: ApiError = { code: 'unavailable', detail: 'the request was cancelled' };

const deletionOf = ({ key }: ListedItem): KvRequest => ({
  kind: 'delete',
  key,
  condition: { kind: 'none' },
  idempotency: null,
});

/** The error promises that nothing was applied. If keys have been deleted, it is left to the client's next request. */
const stoppedBy = (error: ApiError, count: number): DeleteRangeOutcome =>
  count === 0 ? { kind: 'failed', error } : { kind: 'deleted', count, more: true };

export async function deleteRange(
  kv: Pick<KvService, 'list' | 'batch' | 'checkDeletable'>,
  clock: Pick<Clock, 'monotonicMs'>,
  { start, end }: KeyRange,
  context: RequestContext,
): Promise<DeleteRangeOutcome> {
  if (end !== null && start.compare(end) >= 0) return { kind: 'deleted', count: 0, more: false };
  const deadlineMs = clock.monotonicMs() + context.timeoutMs;
  const remaining = () => ({ ...context, noForward: false, timeoutMs: Math.ceil(deadlineMs - clock.monotonicMs()) });
  const refusal = await kv.checkDeletable([{ start, end }], context.timeoutMs);
  if (refusal !== null) return { kind: 'failed', error: refusal };
  let count = 0;
  let heldLock: ApiError | undefined;
  let next: Buffer | null = start;
  // The client has no cursor, so each request starts at the first key again. It must therefore get past empty pages and
  // held locks, and delete enough keys behind the locks that the next request is worth reading them once more.
  while (next !== null && count < (heldLock ? MAX_BATCH_OPS / 2 : 1)) {
    const page = await kv.list({ ...LIST_KEYS, start: next, end, limit: MAX_BATCH_OPS - count }, remaining());
    if (page.kind === 'failed') return stoppedBy(page.error, count);
    if (context.isCancelled?.()) return stoppedBy(CANCELLED, count);
    next = page.next;
    const outcomes = await kv.batch(page.items.map(deletionOf), { ...remaining(), isUnordered: true });
    count += outcomes.filter(({ kind }) => kind === 'deleted').length;
    const errors = outcomes.flatMap((outcome) => (outcome.kind === 'failed' ? [outcome.error] : []));
    const unknown = errors.find(({ code }) => code === 'outcome_unknown');
    if (unknown !== undefined) return { kind: 'failed', error: unknown };
    const failure = errors.find(({ code }) => code !== 'lock_held');
    if (failure !== undefined) return stoppedBy(failure, count);
    heldLock ??= errors[0];
  }
  if (heldLock === undefined) return { kind: 'deleted', count, more: next !== null };
  return stoppedBy({ ...heldLock, detail: `only held locks remain in the range: ${heldLock.detail}` }, count);
}
