/** Trims a log, or deletes its entries and consumers. The counter always stays, so that no position is used again. */
import type { KvRequest, KvService, LogDeletion, LogDeletionRequest, RequestContext } from '../../api/index.ts';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';
import { ok, type Result } from '../../api/result.ts';
import { LogLists, type LogListsOptions } from './log-lists.ts';

type Options = LogListsOptions & Pick<KvService, 'batch'>;

const END_OF_POSITIONS = 2n ** 63n;

const lowest = (...positions: bigint[]): bigint => positions.sort((a, b) => Number(a - b))[0]!;

/** Resolves to the number of deleted keys, and to whether all keys are gone. */
async function deleteKeys({ batch }: Options, keys: readonly Buffer[], context: RequestContext) {
  const requests = keys.map(
    (key): KvRequest => ({ kind: 'delete', key, condition: { kind: 'none' }, idempotency: null }),
  );
  const outcomes = await batch(requests, { ...context, isUnordered: true });
  const count = outcomes.filter(({ kind }) => kind === 'deleted').length;
  const errors = outcomes.flatMap((outcome) => (outcome.kind === 'failed' ? [outcome.error] : []));
  // Any other error promises that nothing was applied. If keys have been deleted, it is left to the next request.
  const error = errors.find(({ code }) => code === 'outcome_unknown') ?? (count === 0 ? errors[0] : undefined);
  return error === undefined ? ok({ count, isComplete: errors.length === 0 }) : ({ ok: false, error } as const);
}

export async function deleteLog(
  options: Options,
  { log, before, force, rest }: LogDeletionRequest,
  context: RequestContext,
): Promise<Result<LogDeletion>> {
  const lists = new LogLists(options, log, context);
  const counter = await lists.counter();
  if (!counter.ok) return counter;
  const consumers = before === null || force ? ok([]) : await lists.consumers();
  if (!consumers.ok) return consumers;
  // `rest` keeps the end of the first request. Otherwise a deletion would never end while a writer appends.
  // Entries without any counter, as an import of level 5 can leave them, would make every append fail.
  const afterLast = counter.value.last === 0n && before === null ? END_OF_POSITIONS : counter.value.last + 1n;
  const wanted = lowest(afterLast, before ?? afterLast, rest?.end ?? afterLast);
  const end = lowest(wanted, ...consumers.value.map(({ position }) => position + 1n));
  const heldBy = (end < wanted && consumers.value.find(({ position }) => position + 1n === end)) || null;
  const start = rest?.start ?? 1n;
  const entries = await lists.entries({ start, end }, MAX_BATCH_OPS, true);
  if (!entries.ok) return entries;
  let [deleted, next] = [0, end];
  if (entries.value.length > 0) {
    const result = await deleteKeys(
      options,
      entries.value.map(({ item }) => item.key),
      lists.context,
    );
    if (!result.ok) return result;
    deleted = result.value.count;
    next = result.value.isComplete ? entries.value.at(-1)!.position + 1n : start;
  }
  const more = ok({ deleted, rest: { start: next, end: wanted }, heldBy });
  if (next < end) return more;
  if (before !== null) return ok({ deleted, rest: null, heldBy });
  const isDone = await deleteConsumers(options, lists);
  if (isDone.ok) return isDone.value ? ok({ deleted, rest: null, heldBy }) : more;
  return deleted > 0 && isDone.error.code !== 'outcome_unknown' ? more : isDone;
}

/** Resolves to true if none is left. */
async function deleteConsumers(options: Options, lists: LogLists): Promise<Result<boolean>> {
  const consumers = await lists.consumers();
  if (!consumers.ok) return consumers;
  const keys = consumers.value.slice(0, MAX_BATCH_OPS).map(({ key }) => key);
  const result = await deleteKeys(options, keys, lists.context);
  return result.ok ? ok(result.value.isComplete && keys.length === consumers.value.length) : result;
}
