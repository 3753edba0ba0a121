/**
 * The `copy` command: stores an entry or the counter of a log with the stamp that it had in an export, a backup or
 * another cluster. It only adds to a log. Nothing is overwritten, and the counter only rises. See docs/design/logs.md.
 *
 *   payload := is_mirrored:u8 stamp value    -- see log-stamp.ts
 */
import { asBuffer, DecodeError } from '../../../../raft/byte-reader.ts';
import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import type { CopyCommand, KvRecord, WriteResult } from '../../../api/data/keys.ts';
import { entryKey, logOf, positionOf } from '../../../api/data/log-keys.ts';
import {
  lastPositionOf,
  readStamp,
  STAMP_BYTES,
  stampFault,
  UNTIMED,
  writeStamp,
} from '../../../api/format/log-stamp.ts';
import { quotedKey } from '../../../api/text/key-json.ts';
import { storePosition } from './append.ts';
import { logProtected, refuseAsCounter } from './log-protection.ts';
import { defineWrite, expiryTime, type KeyAccess } from './write.ts';

const VALUE_AT = 1 + STAMP_BYTES;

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
  const isAnother = last > 0n && stampOf(counter).createdMs !== command.stamp.createdMs;
  return isAnother ? conflict(log, ANOTHER_LOG) : store(key, command);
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
    const times = [stamp.appendedMs, stampOf(old).appendedMs];
    const isSame = old.value.equals(command.value) && (times[0] === times[1] || times.includes(0));
    if (!isSame) return conflict(log, `has another entry ${position}`);
    if (position > last) storePosition(counterKey, counter, position, stampOf(old));
    return unchanged(key);
  }
  if (last > 0n && stampOf(counter).createdMs !== stamp.createdMs) return conflict(log, ANOTHER_LOG);
  if (!fitsNeighbours(counterKey, log, position, last, command))
    return conflict(log, `has had another entry ${position}`);
  const result = store(key, command);
  if (position > last || counter!.stamp === undefined) {
    counterKey.shareRevision?.(result.revision);
    storePosition(counterKey, counter, position > last ? position : last, stamp);
  }
  return result;
}

/**
 * Two clusters can continue one log differently, as after a failover. The times in the records around a missing entry
 * show whether a copy stems from the other continuation.
 */
function fitsNeighbours(counter: KeyAccess, log: Buffer, position: bigint, last: bigint, { stamp }: CopyCommand) {
  const lastMs = stampOf(counter.read()).appendedMs;
  const timesAt = (at: bigint) => {
    const entry = counter.open(entryKey(log, at)).read();
    return entry && stampOf(entry);
  };
  const beforeMs = position === last + 1n && last > 0n ? lastMs : timesAt(position - 1n)?.appendedMs;
  const ownMs = position === last ? lastMs : timesAt(position + 1n)?.previousMs;
  return (
    (beforeMs ?? stamp.previousMs) === stamp.previousMs &&
    (ownMs ?? stamp.appendedMs) === stamp.appendedMs &&
    (position > last || stamp.appendedMs <= lastMs)
  );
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
    const bytes = Buffer.allocUnsafe(VALUE_AT + value.length);
    bytes[0] = Number(isMirrored);
    writeStamp(bytes, 1, stamp);
    bytes.set(value, VALUE_AT);
    return bytes;
  },
  build(key, condition, idempotency, payload, ttlMs, contentType) {
    if (payload.length < VALUE_AT) throw new DecodeError('is truncated in its stamp');
    const [stamp, value] = [readStamp(payload, 1), payload.subarray(VALUE_AT)];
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
