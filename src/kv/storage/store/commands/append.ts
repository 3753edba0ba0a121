/**
 * The `append` command: adds 1 to a log's counter, and stores a value under the new position. See docs/design/logs.md.
 *
 *   payload := earlier:u16 later:u16 value
 */
import { DecodeError } from '../../../../raft/byte-reader.ts';
import { LEVEL_5 } from '../../../../shardctrl/index.ts';
import { isInt64 } from '../../../api/data/counter.ts';
import type { AppendCommand, KvRecord, WriteResult } from '../../../api/data/keys.ts';
import { entryKey, logNameFault } from '../../../api/data/log-keys.ts';
import { countOf, storeCount } from './incr.ts';
import { defineWrite, expiryTime, type KeyAccess } from './write.ts';

const VALUE_AT = 4;

/** Returns the position that the command would get, or null if the key does not hold a usable counter. */
function positionAfter(counter: KvRecord | null, { earlier = 0 }: AppendCommand): bigint | null {
  const count = countOf(counter);
  const position = count === null || count < 0n ? null : count + BigInt(earlier + 1);
  return position !== null && isInt64(position) ? position : null;
}

/** Returns the key of the entry that the command would create. */
export function entryKeysOf(log: KeyAccess, command: AppendCommand): Buffer[] {
  const position = positionAfter(log.read(), command);
  return position === null ? [] : [entryKey(command.key, position)];
}

export const entryTaken = (position: bigint | string, cause: string): WriteResult => ({
  kind: 'refused',
  error: { code: 'conflict', detail: `entry ${position} of the log ${cause}, and an append never overwrites` },
});

export const append = defineWrite<AppendCommand>({
  kind: 'append',
  tag: 55,
  level: LEVEL_5,
  results: ['appended', 'not_a_number'],
  addsData: true,
  takesTtl: true,
  takesContentType: true,
  payload({ earlier = 0, later = 0, value }) {
    const bytes = Buffer.allocUnsafe(VALUE_AT + value.length);
    bytes.writeUInt16LE(later, bytes.writeUInt16LE(earlier, 0));
    bytes.set(value, VALUE_AT);
    return bytes;
  },
  build(key, condition, idempotency, payload, ttlMs, contentType) {
    if (payload.length < VALUE_AT || logNameFault(key) !== null) throw new DecodeError('is not a valid append');
    const [earlier, later, value] = [payload.readUInt16LE(0), payload.readUInt16LE(2), payload.subarray(VALUE_AT)];
    return { kind: 'append', key, value, contentType, ttlMs, earlier, later, condition, idempotency };
  },
  derivedKeys: entryKeysOf,
  apply(log, command) {
    const counter = log.read();
    const position = positionAfter(counter, command);
    if (position === null) return { kind: 'not_a_number' };
    // This row was not announced in `reads`, so the lookup may block. It is nearly always missing, which a table's Bloom
    // filter answers from memory. Loading it first would make every append wait for another thread.
    const entry = log.open(entryKey(command.key, position));
    if (entry.revision !== null) return entryTaken(position, 'already exists');
    const revision = entry.put(command.value, command.contentType, expiryTime(command, log.clockMs));
    // The result's revision can then be the condition of the next append.
    log.shareRevision?.(revision);
    // A transaction's writes share a revision, and a key must not change twice at one revision.
    if (!command.later) storeCount(log, counter, position, 0);
    return { kind: 'appended', position: String(position), revision };
  },
});
