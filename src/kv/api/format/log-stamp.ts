/**
 * The stamp that marks a record as part of a log. It stays the same in every copy of the record, so it identifies an
 * entry across clusters, which a revision does not. See docs/design/logs.md.
 *
 *   stamp := role:u8 created_ms:f64 previous_ms:f64 appended_ms:f64 length:u8 forks    -- see log-forks.ts
 *   text  := ("entry" | "counter") ":" created_ms ":" previous_ms ":" appended_ms forks
 */

import { parseInt64 } from '../data/counter.ts';
import type { LogStamp } from '../data/keys.ts';
import { FORKS_PATTERN } from '../data/log-forks.ts';
import { END_OF_POSITIONS, logNameFault, logOf, positionOf } from '../data/log-keys.ts';

export type { LogStamp };

const Role = { Entry: 0, Counter: 1, LocalCounter: 2 } as const;
const FORKS_AT = 26;
export const STAMP_PATTERN = new RegExp(`^(entry|counter):(\\d{1,15}):(\\d{1,15}):(\\d{1,15})(${FORKS_PATTERN})$`);

/** Stands for the stamp that a record from below feature level 6 lacks. */
export const UNTIMED: LogStamp = { isCounter: false, createdMs: 0, previousMs: 0, appendedMs: 0, forks: '' };

export const stampBytes = ({ forks }: LogStamp): number => FORKS_AT + forks.length;
/** The size of a stored stamp. It lies beyond the end of `bytes` if they are truncated. */
export const stampBytesAt = (bytes: Buffer, at: number): number => FORKS_AT + (bytes[at + FORKS_AT - 1] ?? 0);

export function writeStamp(bytes: Buffer, at: number, stamp: LogStamp): void {
  bytes[at] = stamp.isLocal ? Role.LocalCounter : stamp.isCounter ? Role.Counter : Role.Entry;
  bytes.writeDoubleLE(stamp.createdMs, at + 1);
  bytes.writeDoubleLE(stamp.previousMs, at + 9);
  bytes.writeDoubleLE(stamp.appendedMs, at + 17);
  bytes[at + FORKS_AT - 1] =
    stamp.forks === '' ? 0 : bytes.write(stamp.forks, at + FORKS_AT, stamp.forks.length, 'latin1');
}

export function clearLocal(bytes: Buffer, at: number): void {
  if (bytes[at] === Role.LocalCounter) bytes[at] = Role.Counter;
}

export const readStamp = (bytes: Buffer, at: number): LogStamp => ({
  isCounter: bytes[at] !== Role.Entry,
  createdMs: bytes.readDoubleLE(at + 1),
  previousMs: bytes.readDoubleLE(at + 9),
  appendedMs: bytes.readDoubleLE(at + 17),
  forks: bytes.toString('latin1', at + FORKS_AT, at + stampBytesAt(bytes, at)),
  isLocal: bytes[at] === Role.LocalCounter,
});

export const formatStamp = ({ isCounter, createdMs, previousMs, appendedMs, forks }: LogStamp): string =>
  `${isCounter ? 'counter' : 'entry'}:${createdMs}:${previousMs}:${appendedMs}${forks}`;

/** Returns null if the text is not a stamp. */
export function parseStamp(text: string): LogStamp | null {
  const [, role, created, previous, appended, forks = ''] = STAMP_PATTERN.exec(text) ?? [];
  if (role === undefined) return null;
  return {
    isCounter: role === 'counter',
    createdMs: Number(created),
    previousMs: Number(previous),
    appendedMs: Number(appended),
    forks,
  };
}

/** Returns the last position that a counter's value stands for, or null if it is not a position. */
export function lastPositionOf(value: Buffer): bigint | null {
  // Longer than any 64-bit integer, so that a large value is rejected without decoding all of it.
  const position = parseInt64(value.toString('latin1', 0, 21));
  return position !== null && position >= 0n ? position : null;
}

/** Describes why no log can have this record, or returns null. */
export function stampFault(key: Buffer, value: Buffer, stamp: LogStamp, expires: boolean): string | null {
  if (!STAMP_PATTERN.test(formatStamp(stamp))) return 'the stamp is invalid';
  if (stamp.isCounter) {
    if (expires) return "a log's counter cannot expire";
    return logNameFault(key)?.detail ?? (lastPositionOf(value) === null ? "the value is not a log's position" : null);
  }
  const log = logOf(key);
  const position = log === null ? 0n : positionOf(log, key)!;
  return position >= 1n && position < END_OF_POSITIONS ? null : "the key is not that of a log's entry";
}
