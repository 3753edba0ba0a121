/** The changes that a mirror applies in one transaction, and the form in which it stages them. */
import { gunzipSync, gzipSync } from 'node:zlib';
import { ByteReader } from '../../../raft/byte-reader.ts';
import { hasPrefix } from '../../api/data/key-range.ts';
import { ByteWriter } from '../../api/format/byte-writer.ts';
import { MAX_JSON_BODY_BYTES } from '../../api/limits/cluster-limits.ts';
import { quotedKey } from '../../api/text/key-json.ts';

/** The new state of a key. A null value deletes it. */
export type Change =
  | { readonly key: Buffer; readonly value: null }
  | {
      readonly key: Buffer;
      readonly value: Buffer;
      readonly contentType: string | null;
      /** Unix time by the destination's clock, or 0 for never. Unlike a TTL, it stays right while the change is staged. */
      readonly expiresAtMs: number;
      /** Set for an entry or the counter of a log. */
      readonly logStamp?: string | undefined;
    };

/** Has each key at most once. */
export type ChangeSet = readonly Change[];

/** A transaction may name 1,000 keys. The rest is for the checkpoint and the parts of a staged set. */
const MAX_KEYS = 900;
const MAX_PARTS = 16;
/** A full set and one more value fit a request of 4 MiB, in base64. */
const FULL_BYTES = 512 * 1024;
const MAX_VALUE_BYTES = 2 * 1024 * 1024;
const FIELDS_BYTES = 21;
const [DELETION, PUT, STAMPED_PUT] = [0, 1, 2];

const bytesOf = (change: Change): number =>
  FIELDS_BYTES +
  change.key.length +
  (change.value === null
    ? 0
    : change.value.length + (change.contentType?.length ?? 0) + (change.logStamp?.length ?? 0));

/**
 * Groups changes into sets, in order.
 * @param valueBytes the destination's `limits.value_bytes`
 * @throws Error if a value is too large. Were that noticed only on applying it, half of a point would stay applied.
 */
export async function* inSets(
  changes: Iterable<Change> | AsyncIterable<Change>,
  valueBytes: number,
): AsyncGenerator<ChangeSet> {
  const maxBytes = Math.min(valueBytes, MAX_VALUE_BYTES);
  const byKey = new Map<string, Change>();
  let bytes = 0;
  for await (const change of changes) {
    const { key, value } = change;
    if (value !== null && value.length > maxBytes) {
      const limit = maxBytes < MAX_VALUE_BYTES ? "the destination's limits.value_bytes" : "a mirror's limit";
      throw new Error(`the value of ${quotedKey(key)} has ${value.length} bytes, but ${limit} is ${maxBytes}`);
    }
    byKey.set(key.toString('latin1'), change);
    bytes += bytesOf(change);
    if (byKey.size < MAX_KEYS && bytes < Math.min(FULL_BYTES, MAX_PARTS * valueBytes)) continue;
    yield [...byKey.values()];
    byKey.clear();
    bytes = 0;
  }
  if (byKey.size > 0) yield [...byKey.values()];
}

/**
 * Encodes a set for staging. The checksum of gzip reveals a missing part.
 *
 *   set := gzip((key:bytes32 (0:u8 | 1:u8 put | 2:u8 put log_stamp:bytes32))*)
 *   put := value:bytes32 content_type:bytes32 expires_at_ms:f64
 */
export function encodeSet(changes: ChangeSet): Buffer {
  const writer = new ByteWriter(changes.reduce((sum, change) => sum + bytesOf(change), 0));
  for (const change of changes) {
    writer.bytes32(change.key).u8(change.value === null ? DELETION : change.logStamp ? STAMPED_PUT : PUT);
    if (change.value === null) continue;
    writer
      .bytes32(change.value)
      .bytes32(Buffer.from(change.contentType ?? ''))
      .f64(change.expiresAtMs);
    if (change.logStamp) writer.bytes32(Buffer.from(change.logStamp));
  }
  return gzipSync(writer.done(), { level: 1 });
}

/** Returns null if the set is corrupt, or has a key outside `prefix`: the promoting user may have more rights than the mirror. */
export function decodeSet(bytes: Buffer, prefix: Buffer): ChangeSet | null {
  const changes: Change[] = [];
  try {
    const reader = new ByteReader(gunzipSync(bytes, { maxOutputLength: MAX_JSON_BODY_BYTES }));
    do {
      const key = reader.bytes32('key');
      const kind = reader.u8('kind');
      const value = kind === DELETION ? null : reader.bytes32('value');
      if (value === null) changes.push({ key, value });
      else
        changes.push({
          key,
          value,
          contentType: String(reader.bytes32('type')) || null,
          expiresAtMs: reader.count('expiry'),
          ...(kind === STAMPED_PUT && { logStamp: String(reader.bytes32('stamp')) }),
        });
    } while (reader.remaining > 0);
  } catch {
    return null;
  }
  return changes.every(({ key }) => hasPrefix(key, prefix)) ? changes : null;
}
