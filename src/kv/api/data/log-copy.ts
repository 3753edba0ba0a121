/**
 * Decides whether the copy of a record belongs to the log that a cluster has under that name. Shards enforce this, and
 * the dry run of a restore predicts it. Two clusters can continue one log differently, as after a failover. The forks in
 * the stamps then differ. The times catch a log that has gone back without a fork, such as by the recovery of a lost quorum.
 */
import type { LogStamp } from '../format/log-stamp.ts';
import { shareHistory } from './log-forks.ts';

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
  end.last === 0n ||
  (!isAnotherLog(end, copy) &&
    shareHistory(end.stamp.forks, copy.forks, end.last) &&
    copy.appendedMs >= end.stamp.appendedMs);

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
  if (position > last)
    return (
      counterFits(end, copy) &&
      (position === last + 1n && last > 0n ? copy.previousMs === lastMs : copy.previousMs >= lastMs)
    );
  const beforeMs = stampAt(position - 1n)?.appendedMs;
  const ownMs = position === last ? lastMs : stampAt(position + 1n)?.previousMs;
  return (
    !isAnotherLog(end, copy) &&
    shareHistory(end.stamp.forks, copy.forks, position) &&
    (beforeMs ?? copy.previousMs) === copy.previousMs &&
    (ownMs ?? copy.appendedMs) === copy.appendedMs &&
    copy.appendedMs <= lastMs
  );
}
