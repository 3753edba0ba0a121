/**
 * Reads a page of a log: first the counter, then the entries up to the counter's value. An entry commits together with
 * the counter, so any of those entries that the list lacks has been removed, however many appends run meanwhile.
 */
import type { LogEnd } from '../../api/data/log-copy.ts';
import { formatLogCursor, type LogCursor } from '../../api/data/log-keys.ts';
import { type LogStamp, UNTIMED } from '../../api/format/log-stamp.ts';
import type { LogPage, LogReadRequest, RequestContext } from '../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { quotedKey } from '../../api/text/key-json.ts';
import { type Entry, LogLists, type LogListsOptions } from './log-lists.ts';
import type { LogWaits } from './log-waits.ts';

const stampOf = ({ item }: Entry): LogStamp => item.stamp ?? UNTIMED;

const cursorAtEnd = ({ last, stamp }: LogEnd): LogCursor => ({ position: last, appendedMs: stamp.appendedMs });

const cursorBefore = (entry: Entry): LogCursor => ({
  position: entry.position - 1n,
  appendedMs: stampOf(entry).previousMs,
});

const rewound = (log: Buffer, cause: string): Failure =>
  fail('log_rewound', `the log ${quotedKey(log)} ${cause}; a restore or a failover may have set it back`);

/** @param next the place just before the next stored entry, or the end of the log if there is none */
function checkNext(log: Buffer, after: LogCursor, next: LogCursor): Failure | null {
  const [from, to] = [after.position + 1n, next.position];
  if (from <= to) {
    const detail = `the log ${quotedKey(log)} no longer has the ${from === to ? `entry ${to}` : `entries ${from} to ${to}`}`;
    return { ok: false, error: { code: 'log_truncated', detail, resumeAfter: String(to) } };
  }
  const isSame = after.appendedMs === null || after.appendedMs === next.appendedMs;
  return isSame ? null : rewound(log, `has another entry ${to} than the cursor ${formatLogCursor(after)} names`);
}

/** Returns the entries up to the first gap, which the next read then reports. */
function pageOf(entries: readonly Entry[], first: bigint | null, last: bigint): LogPage {
  let count = 1;
  while (count < entries.length && entries[count]!.position === entries[count - 1]!.position + 1n) count++;
  const end = entries[count - 1]!;
  const cursor = { position: end.position, appendedMs: stampOf(end).appendedMs };
  return { entries: entries.slice(0, count).map(({ item }) => item), cursor, first, last };
}

async function readNow(lists: LogLists, { log, after, limit }: LogReadRequest): Promise<Result<LogPage>> {
  const counter = await lists.counter();
  if (!counter.ok) return counter;
  const { last } = counter.value;
  const position = after === 'oldest' ? 0n : after === 'latest' ? last : after.position;
  if (position > last) return rewound(log, `ends at position ${last}, before ${position}`);
  const [stored, older] = await Promise.all([
    lists.entries({ start: position + 1n, end: last + 1n }, limit, false),
    lists.entries({ start: 1n, end: position + 1n }, 1, true),
  ]);
  if (!stored.ok) return stored;
  if (!older.ok) return older;
  const [next] = stored.value;
  const cursor = next === undefined ? cursorAtEnd(counter.value) : cursorBefore(next);
  const failure = typeof after === 'string' ? null : checkNext(log, after, cursor);
  if (failure !== null) return failure;
  const first = (older.value[0] ?? next)?.position ?? null;
  return ok(next === undefined ? { entries: [], cursor, first, last } : pageOf(stored.value, first, last));
}

export async function readLog(
  options: LogListsOptions & { readonly waits: LogWaits },
  request: LogReadRequest,
  context: RequestContext,
): Promise<Result<LogPage>> {
  const { clock, waits } = options;
  const { log, limit, waitMs } = request;
  const untilMs = clock.monotonicMs() + waitMs;
  for (let { after } = request; ;) {
    const mark = waits.mark(log);
    const page = await readNow(new LogLists(options, log, context), { ...request, after });
    if (!page.ok || page.value.entries.length > 0 || clock.monotonicMs() >= untilMs) return page;
    const { cursor, first } = page.value;
    const arrived = await waits.wait(log, mark, cursor.position, untilMs, context);
    if (!arrived.ok) return arrived;
    if (arrived.value === 'expired') return page;
    // The watch has usually brought the entries, which saves every waiting reader another read.
    const [next] = arrived.value;
    if (next !== undefined && checkNext(log, cursor, cursorBefore(next)) === null)
      return ok(pageOf(arrived.value.slice(0, limit), first ?? next.position, arrived.value.at(-1)!.position));
    // A reader of the oldest entry must get that entry, even if the first ones to arrive have expired already.
    if (after !== 'oldest') after = cursor;
  }
}
