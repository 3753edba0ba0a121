/**
 * Encodes the fingerprint of a list page: the range that the page covers, with the tally of its keys. Clients see it as
 * opaque base64url. Anyone can forge one, so it grants nothing.
 *
 *   fingerprint := version:u8=1 compare    -- see range-codec.ts
 */
import { ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import { TallyCounter } from '../../../api/data/range-tally.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { readRangeCompare, writeRangeCompare } from '../../../api/format/range-codec.ts';
import type { KeyRange, ListItem, RangeCompare } from '../../../api/index.ts';
import { decodeBase64 } from '../../../api/text/base64.ts';

const VERSION = 1;

export function encodeFingerprint(range: KeyRange, items: readonly ListItem[]): string {
  const counter = new TallyCounter();
  for (const { key, revision } of items) counter.add(key, revision);
  return writeRangeCompare(new ByteWriter().u8(VERSION), { ...range, ...counter.tally })
    .done()
    .toString('base64url');
}

/** Returns null if the text is not a fingerprint. */
export function decodeFingerprint(text: string): RangeCompare | null {
  const reader = new ByteReader(decodeBase64(text) ?? Buffer.alloc(0));
  try {
    if (reader.u8('version') !== VERSION) return null;
    const compare = readRangeCompare(reader);
    reader.end();
    return compare;
  } catch (error) {
    if (error instanceof DecodeError) return null;
    throw error;
  }
}
