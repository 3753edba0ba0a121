/**
 * The `copy` command: stores an entry or the counter of a log with the stamp that it had in an export, a backup or
 * another cluster. It only adds to a log. Nothing is overwritten, and the counter only rises. See docs/design/logs.md.
 *
 *   payload := is_mirrored:u8 stamp value    -- see log-stamp.ts
 */
import { asBuffer, DecodeError } from '../../../../raft/byte-reader.ts';
import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import type { CopyCommand, KvRecord, WriteResult } from '../../../api/data/keys.ts';
import { counterFits, entryFits, isAnotherLog, isSameAppend } from '../../../api/data/log-copy.ts';
import { entryKey, logOf, positionOf } from '../../../api/data/log-keys.ts';
import {
  lastPositionOf,
  readStamp,
  stampBytes,
  stampBytesAt,
  stampFault,
  UNTIMED,
  writeStamp,
} from '../../../api/format/log-stamp.ts';
import { quotedKey } from '../../../api/text/key-json.ts';
import { storePosition } from './append.ts';
import type { KeyAccess } from './key-handle.ts';
import { logProtected, refuseAsCounter } from './log-protection.ts';
import { defineWrite, expiryTime } from './write.ts';

const stampOf = (record: KvRecord | null) => record?.stamp ?? UNTIMED;

/** The log already has what the command brings. */
const unchanged = ({ revision }: KeyAccess): WriteResult => ({ kind: 'precondition_failed', revision });

const conflict = (log: Buffer, cause: string): WriteResult =>
  logProtected(`the log ${quotedKey(log)} ${cause}, and a position is never used twice`);

const notALog = (log: Buffer): WriteResult =>
  logProtected(`the key ${quotedKey(log)} cannot be the counter of a log, because its value is not a position`);

const ANOTHER_LOG = 'of this cluster is not the one that was copied';

function store(key: KeyAccess, command: CopyCommand): WriteResult & { readonly kind: 'stored' } {
  const created = key.revision === null;
  const revision = key.putStamped(command.value, command.contentType, expiryTime(command, key.clockMs), command.stamp);
  return { kind: 'stored', created, revision, version: key.version };
}

function copyCounter(key: KeyAccess, command: CopyCommand): WriteResult {
  const [log, counter] = [asBuffer(command.key), key.read()];
  if (counter === null) return store(key, command);
  const last = lastPositionOf(counter.value);
  if (last === null) return notALog(log);
  const copied = lastPositionOf(asBuffer(command.value))!;
  if (last > copied || (last === copied && counter.stamp !== undefined)) return unchanged(key);
  return counterFits({ last, stamp: stampOf(counter) }, command.stamp)
    ? store(key, command)
    : conflict(log, ANOTHER_LOG);
}

function copyEntry(key: KeyAccess, command: CopyCommand): WriteResult {
  const { stamp } = command;
  const log = logOf(asBuffer(command.key))!;
  const position = positionOf(log, asBuffer(command.key))!;
  const counterKey = key.open(log);
  const [counter, old] = [counterKey.read(), key.read()];
  const last = counter === null ? 0n : lastPositionOf(counter.value);
  if (last === null) return notALog(log);
  if (old !== null) {
    const isSame =
      old.value.equals(command.value) && old.contentType === command.contentType && isSameAppend(stamp, stampOf(old));
    if (!isSame) return conflict(log, `has another entry ${position}`);
    if (position > last) storePosition(counterKey, counter, position, stampOf(old));
    return unchanged(key);
  }
  const end = { last, stamp: stampOf(counter) };
  if (isAnotherLog(end, stamp)) return conflict(log, ANOTHER_LOG);
  const stampAt = (at: bigint) => {
    const entry = key.open(entryKey(log, at)).read();
    return entry === null ? undefined : stampOf(entry);
  };
  if (!entryFits(end, position, stamp, stampAt)) return conflict(log, `has had another entry ${position}`);
  const result = store(key, command);
  if (position > last || counter!.stamp === undefined) {
    counterKey.shareRevision?.(result.revision);
    storePosition(counterKey, counter, position > last ? position : last, stamp);
  }
  return result;
}

export const copy = defineWrite<CopyCommand>({
  kind: 'copy',
  tag: 61,
  level: LEVEL_6,
  results: ['stored'],
  addsData: true,
  takesTtl: true,
  takesContentType: true,
  payload({ isMirrored, stamp, value }) {
    const valueAt = 1 + stampBytes(stamp);
    const bytes = Buffer.allocUnsafe(valueAt + value.length);
    bytes[0] = Number(isMirrored);
    writeStamp(bytes, 1, stamp);
    bytes.set(value, valueAt);
    return bytes;
  },
  build(key, condition, idempotency, payload, ttlMs, contentType) {
    const valueAt = 1 + stampBytesAt(payload, 1);
    if (payload.length < valueAt) throw new DecodeError('is truncated in its stamp');
    const [stamp, value] = [readStamp(payload, 1), payload.subarray(valueAt)];
    if (stampFault(key, value, stamp, ttlMs > 0) !== null) throw new DecodeError('is not a record of a log');
    return {
      kind: 'copy',
      key,
      value,
      contentType,
      ttlMs,
      stamp,
      isMirrored: payload[0] === 1,
      condition,
      idempotency,
    };
  },
  refuseLogChange(handle, key, { stamp }) {
    const log = stamp.isCounter ? key : logOf(key)!;
    return refuseAsCounter(handle.open(log), log);
  },
  derivedKeys: (_, { key, stamp, isMirrored }) => (stamp.isCounter || isMirrored ? [] : [logOf(asBuffer(key))!]),
  apply(key, command) {
    if (command.isMirrored) return store(key, command);
    return command.stamp.isCounter ? copyCounter(key, command) : copyEntry(key, command);
  },
});
