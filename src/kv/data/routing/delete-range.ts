/** Deletes the first keys of a range: lists them, then deletes them in a batch. */
import type { Clock } from '../../../raft/index.js';
import { LIST_KEYS } from '../../api/data/key-range.js';
import type { DeleteRangeOutcome, KeyRange, KvRequest, KvService, RequestContext } from '../../api/index.js';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.js';

const CANCELLED = { kind: 'failed', error: { code: 'unavailable', detail: 'the request was cancelled' } } as const;

export async function deleteRange(
  kv: Pick<KvService, 'list' | 'batch'>,
  clock: Pick<Clock, 'monotonicMs'>,
  { start, end }: KeyRange,
  context: RequestContext,
): Promise<DeleteRangeOutcome> {
  const deadlineMs = clock.monotonicMs() + context.timeoutMs;
  const remaining = () => ({ ...context, noForward: false, timeoutMs: Math.ceil(deadlineMs - clock.monotonicMs()) });
  let deletes: KvRequest[] = [];
  let next: Buffer | null = start;
  // A page may be empty before the end of the range. The client has no cursor, so stopping there would never progress.
  while (next !== null && deletes.length === 0) {
    const page = await kv.list({ ...LIST_KEYS, start: next, end, limit: MAX_BATCH_OPS }, remaining());
    if (page.kind === 'failed') return page;
    if (context.isCancelled?.()) return CANCELLED;
    deletes = page.items.map(({ key }) => ({ kind: 'delete', key, condition: { kind: 'none' }, idempotency: null }));
    next = page.next;
  }
  const outcomes = await kv.batch(deletes, remaining());
  const count = outcomes.filter(({ kind }) => kind === 'deleted').length;
  const failures = outcomes.filter((outcome) => outcome.kind === 'failed');
  const unknown = failures.find(({ error }) => error.code === 'outcome_unknown');
  // Any error but `outcome_unknown` promises that nothing was applied, so it is reported only if nothing was deleted.
  const failure = unknown ?? (count === 0 ? failures[0] : undefined);
  return failure ?? { kind: 'deleted', count, more: next !== null || failures.length > 0 };
}
