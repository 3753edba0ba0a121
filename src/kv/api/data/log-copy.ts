/**
 * Decides whether the copy of a record belongs to the log that a cluster has under that name. Shards enforce this, and
 * the dry run of a restore predicts it. Two clusters can continue one log differently, as after a failover. The times in
 * the stamps then differ, and they never decrease within a log.
 */
import type { LogStamp } from '../format/log-stamp.ts';

/** The value and the stamp of a log's counter. */
export interface LogEnd {
  readonly last: bigint;
  readonly stamp: LogStamp;
}

export const isAnotherLog = (end: LogEnd, copy: LogStamp): boolean =>
  end.last > 0n && end.stamp.createdMs !== copy.createdMs;

/** A time of 0 is unknown, and matches any other. */
export const isSameAppend = (a: LogStamp, b: LogStamp): boolean =>
  a.appendedMs === b.appendedMs || a.appendedMs === 0 || b.appendedMs === 0;

/** True if the copy of a higher counter continues the log. */
export const counterFits = (end: LogEnd, copy: LogStamp): boolean =>
  end.last === 0n || (!isAnotherLog(end, copy) && copy.appendedMs >= end.stamp.appendedMs);

/**
 * True if the copy of an entry that the log lacks agrees with the counter and with the entries next to it.
 * @param stampAt returns undefined if the log lacks that entry too
 */
export function entryFits(
  end: LogEnd,
  position: bigint,
  copy: LogStamp,
  stampAt: (position: bigint) => LogStamp | undefined,
): boolean {
  const { last } = end;
  const lastMs = end.stamp.appendedMs;
  const beforeMs = position === last + 1n && last > 0n ? lastMs : stampAt(position - 1n)?.appendedMs;
  const ownMs = position === last ? lastMs : stampAt(position + 1n)?.previousMs;
  return (
    !isAnotherLog(end, copy) &&
    (beforeMs ?? copy.previousMs) === copy.previousMs &&
    (ownMs ?? copy.appendedMs) === copy.appendedMs &&
    (position > last ? copy.previousMs >= lastMs : copy.appendedMs <= lastMs)
  );
}
