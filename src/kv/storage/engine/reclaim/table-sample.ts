/** Reads rows at evenly spread byte positions of a LevelDB table, including tombstones and superseded versions. */
import { open } from 'node:fs/promises';
import { readAt } from '../recovery/manifest.ts';
import {
  entriesIn,
  FOOTER_BYTES,
  type Handle,
  handlesIn,
  KEY_TRAILER_BYTES,
  readFooter,
} from '../recovery/table-format.ts';

/** Its multiples, modulo 1, are evenly spread but have no period that could match a pattern in the keys. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

export interface RowSample {
  readonly key: Buffer;
  /** Null for a tombstone. */
  readonly value: Buffer | null;
  /** How many of the table's bytes and rows this sample represents. */
  readonly bytes: number;
  readonly rows: number;
}

/** Returns the distinct rows at `count` positions. Rejects with `RangeError` if a block that it reads is corrupt. */
export async function sampleTable(path: string, sizeBytes: number, count: number): Promise<RowSample[]> {
  await using file = await open(path);
  const read = ({ offset, end }: Handle): Promise<Buffer> => readAt(file, offset, end - offset);
  const { index } = readFooter(await readAt(file, sizeBytes - FOOTER_BYTES, FOOTER_BYTES), sizeBytes);
  const blocks = handlesIn(await read(index), index, sizeBytes);
  const stride = (blocks.at(-1)?.end ?? 0) / count;
  const positions = Array.from({ length: count }, (_, i) => (i + (((i + 1) * GOLDEN_RATIO) % 1)) * stride);
  const samples: RowSample[] = [];
  for (const block of blocks) {
    const inside = takeBelow(positions, block.end);
    if (inside.length > 0) samples.push(...sampleBlock(await read(block), block, inside, stride));
  }
  return samples;
}

function takeBelow(ascending: number[], limit: number): number[] {
  const count = ascending.findIndex((position) => position >= limit);
  return ascending.splice(0, count < 0 ? ascending.length : count);
}

function* sampleBlock(block: Buffer, handle: Handle, positions: number[], stride: number): Generator<RowSample> {
  const entries = entriesIn(block, handle);
  const compression = block.length / entries.at(-1)!.end;
  const lastKey: number[] = [];
  let start = 0;
  for (const { shared, keyRest, value, end } of entries) {
    if (positions.length === 0) return;
    for (let i = 0; i < keyRest.length; i++) lastKey[shared + i] = keyRest[i]!;
    const bytes = stride * takeBelow(positions, handle.offset + end * compression).length;
    if (bytes > 0) {
      const key = Buffer.from(lastKey.slice(0, shared + keyRest.length));
      const rows = bytes / ((end - start) * compression);
      yield {
        key: key.subarray(0, -KEY_TRAILER_BYTES),
        value: key.at(-KEY_TRAILER_BYTES) === 0 ? null : value,
        bytes,
        rows,
      };
    }
    start = end;
  }
}
