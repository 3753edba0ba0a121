/**
 * The `append` command: adds 1 to a log's counter, and stores a value under the new position. See docs/design/logs.md.
 *
 *   payload := earlier:u16 later:u16 [time_ms:f64] value    -- the top bit of `earlier`: the time follows. Needs level 6.
 */
import { DecodeError, wholeNumber } from '../../../../raft/byte-reader.ts';
import { LEVEL_5, LEVEL_6 } from '../../../../shardctrl/index.ts';
import { isInt64 } from '../../../api/data/counter.ts';
import type { AppendCommand, KvRecord, WriteResult } from '../../../api/data/keys.ts';
import { withFork } from '../../../api/data/log-forks.ts';
import { entryKey, logNameFault } from '../../../api/data/log-keys.ts';
import { type LogStamp, lastPositionOf } from '../../../api/format/log-stamp.ts';
import { storeCount } from './incr.ts';
import type { KeyAccess } from './key-handle.ts';
import { refuseAsCounter } from './log-protection.ts';
import { defineWrite, expiryTime } from './write.ts';

const TIME_AT = 4;
const HAS_TIME = 0x8000;

const valueOffset = (hasTime: boolean): number => (hasTime ? TIME_AT + 8 : TIME_AT);

/** Returns the position that the command would get, or null if the key does not hold a usable counter. */
function positionAfter(counter: KvRecord | null, { earlier = 0 }: AppendCommand): bigint | null {
  const count = counter === null ? 0n : lastPositionOf(counter.value);
  const position = count === null ? null : count + BigInt(earlier + 1);
  return position !== null && isInt64(position) ? position : null;
}

/** Returns the key of the entry that the command would create. */
export function entryKeysOf(log: KeyAccess, command: AppendCommand): Buffer[] {
  const position = positionAfter(log.read(), command);
  return position === null ? [] : [entryKey(command.key, position)];
}

/** Returns the new entry's stamp, or undefined if neither the command nor the log is of feature level 6. */
function stampAfter(counter: KvRecord | null, { timeMs, earlier = 0 }: AppendCommand): LogStamp | undefined {
  const last = counter?.stamp;
  if (timeMs === undefined && last === undefined) return undefined;
  // Appends arrive through several nodes, and need not commit in the order of their times.
  const appendedMs = Math.max(timeMs ?? 0, last?.appendedMs ?? 0);
  const forks = last?.forks ?? '';
  // A counter without a stamp may be a copy too.
  const isFork = counter !== null && !last?.isLocal;
  return {
    isCounter: false,
    createdMs: counter === null ? appendedMs : (last?.createdMs ?? 0),
    // The appends of one transaction have the same time, and all of them see the counter as it was before.
    previousMs: earlier > 0 ? appendedMs : (last?.appendedMs ?? 0),
    appendedMs,
    forks: isFork ? withFork(forks, lastPositionOf(counter.value)! + 1n, timeMs ?? appendedMs) : forks,
  };
}

/** Raises a log's counter. It loses any expiry or lease, with which it would vanish and positions would repeat. */
export function storePosition(
  key: KeyAccess,
  old: KvRecord | null,
  position: bigint,
  last: LogStamp,
  isLocal = false,
): void {
  const stamp = {
    isCounter: true,
    createdMs: last.createdMs,
    previousMs: last.previousMs,
    appendedMs: last.appendedMs,
    forks: last.forks,
    isLocal,
  };
  key.putStamped(Buffer.from(String(position)), old?.contentType ?? 'text/plain', 0, stamp);
}

export const entryTaken = (position: bigint | string, cause: string): WriteResult => ({
  kind: 'refused',
  error: { code: 'conflict', detail: `entry ${position} of the log ${cause}, and an append never overwrites` },
});

export const append = defineWrite<AppendCommand>({
  kind: 'append',
  tag: 55,
  level: LEVEL_5,
  extension: { level: LEVEL_6, isUsedBy: ({ timeMs }) => timeMs !== undefined },
  results: ['appended', 'not_a_number'],
  addsData: true,
  takesTtl: true,
  takesContentType: true,
  payload({ earlier = 0, later = 0, timeMs, value }) {
    const valueAt = valueOffset(timeMs !== undefined);
    const bytes = Buffer.allocUnsafe(valueAt + value.length);
    bytes.writeUInt16LE(later, bytes.writeUInt16LE(timeMs === undefined ? earlier : earlier | HAS_TIME, 0));
    if (timeMs !== undefined) bytes.writeDoubleLE(timeMs, TIME_AT);
    bytes.set(value, valueAt);
    return bytes;
  },
  build(key, condition, idempotency, payload, ttlMs, contentType) {
    const hasTime = payload.length >= TIME_AT && payload.readUInt16LE(0) >= HAS_TIME;
    const valueAt = valueOffset(hasTime);
    if (payload.length < valueAt || logNameFault(key) !== null) throw new DecodeError('is not a valid append');
    const [earlier, later] = [payload.readUInt16LE(0) % HAS_TIME, payload.readUInt16LE(2)];
    const value = payload.subarray(valueAt);
    const timeMs = hasTime ? wholeNumber(payload.readDoubleLE(TIME_AT), 'time') : undefined;
    return { kind: 'append', key, value, contentType, ttlMs, earlier, later, timeMs, condition, idempotency };
  },
  refuseLogChange: refuseAsCounter,
  derivedKeys: entryKeysOf,
  apply(log, command) {
    const counter = log.read();
    const position = positionAfter(counter, command);
    if (position === null) return { kind: 'not_a_number' };
    // This row was not announced in `reads`, so the lookup may block. It is nearly always missing, which a table's Bloom
    // filter answers from memory. Loading it first would make every append wait for another thread.
    const entry = log.open(entryKey(command.key, position));
    if (entry.revision !== null) return entryTaken(position, 'already exists as a key that must be deleted first');
    const { value, contentType } = command;
    const [expiresMs, stamp] = [expiryTime(command, log.clockMs), stampAfter(counter, command)];
    const revision = stamp
      ? entry.putStamped(value, contentType, expiresMs, stamp)
      : entry.put(value, contentType, expiresMs);
    // The result's revision can then be the condition of the next append.
    log.shareRevision?.(revision);
    // A transaction's writes share a revision, and a key must not change twice at one revision.
    if (!command.later) {
      if (stamp) storePosition(log, counter, position, stamp, true);
      else storeCount(log, counter, position, 0);
    }
    return { kind: 'appended', position: String(position), revision };
  },
});
