/** Trims a log, or deletes its entries and consumers. The counter always stays, so that no position is used again. */
import * as z from 'zod';
import { END_OF_POSITIONS, positionOf } from '../../api/data/log-keys.ts';
import type { KeyRevision, LogDeletion, LogDeletionRequest, RequestContext } from '../../api/index.ts';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';
import { ok, type Result } from '../../api/result.ts';
import { type Confirm, type DeleteListedOptions, deleteListed } from '../delete/delete-listed.ts';
import { deleteOnce } from '../delete/outcome-record.ts';
import { LogLists, type LogListsOptions } from './log-lists.ts';

type Options = LogListsOptions & DeleteListedOptions;
/** Resolves to the number of deleted keys, and to the first key that may remain. */
type DeleteKeys = (items: readonly KeyRevision[]) => Promise<Result<{ count: number; firstLeft: Buffer | undefined }>>;

const position = z.codec(z.string(), z.bigint(), { decode: BigInt, encode: String });
const schema: z.ZodType<LogDeletion> = z.object({
  count: z.int(),
  rest: z.object({ start: position, end: position }).nullable(),
  heldBy: z.object({ name: z.string(), position }).nullable(),
});

const lowest = (...positions: bigint[]): bigint => positions.sort((a, b) => Number(a - b))[0]!;

async function deleteKeys(options: Options, items: readonly KeyRevision[], context: RequestContext, confirm?: Confirm) {
  const { count, left } = await deleteListed(options, items, context, confirm);
  // Any other error promises that nothing was applied. If keys have been deleted, it is left to the next request.
  const failed = left.find(({ error }) => error.code === 'outcome_unknown') ?? (count === 0 ? left[0] : undefined);
  return failed === undefined ? ok({ count, firstLeft: left[0]?.key }) : ({ ok: false, error: failed.error } as const);
}

export function deleteLog(
  options: Options,
  request: LogDeletionRequest,
  context: RequestContext,
): Promise<Result<LogDeletion>> {
  const { log, idempotency } = request;
  const lists = new LogLists(options, log, context);
  return deleteOnce(options, { start: log, idempotency, schema, remaining: () => lists.context }, (confirm) =>
    deleteOldest(lists, request, (items) => deleteKeys(options, items, lists.context, confirm)),
  );
}

async function deleteOldest(
  lists: LogLists,
  { log, before, force, rest }: LogDeletionRequest,
  remove: DeleteKeys,
): Promise<Result<LogDeletion>> {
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
    const result = await remove(entries.value.map(({ item }) => item));
    if (!result.ok) return result;
    const { count, firstLeft } = result.value;
    deleted = count;
    next = firstLeft === undefined ? entries.value.at(-1)!.position + 1n : positionOf(log, firstLeft)!;
  }
  const more = ok({ count: deleted, rest: { start: next, end: wanted }, heldBy });
  if (next < end) return more;
  if (before !== null) return ok({ count: deleted, rest: null, heldBy });
  const isDone = await deleteConsumers(lists, remove);
  if (isDone.ok) return isDone.value ? ok({ count: deleted, rest: null, heldBy }) : more;
  return deleted > 0 && isDone.error.code !== 'outcome_unknown' ? more : isDone;
}

/** Resolves to true if none is left. */
async function deleteConsumers(lists: LogLists, remove: DeleteKeys): Promise<Result<boolean>> {
  const consumers = await lists.consumers();
  if (!consumers.ok) return consumers;
  const keys = consumers.value.slice(0, MAX_BATCH_OPS);
  const result = await remove(keys);
  return result.ok ? ok(result.value.firstLeft === undefined && keys.length === consumers.value.length) : result;
}
