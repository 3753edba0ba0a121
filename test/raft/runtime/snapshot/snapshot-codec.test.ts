/** The hand-written parts of the snapshot format. */
import { randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import {
  decodeSnapshotFrame,
  encodeSnapshotFrame,
  packRows,
  unpackRows,
} from '../../../../src/raft/runtime/snapshot/snapshot-codec.ts';

const rowsOf = (sizes: readonly number[]) =>
  sizes.map((size) => ({ key: randomBytes(size + 1), value: randomBytes(size) }));

it.each([[[]], [[0, 1, 255, 256, 65_536]]])('encodes and decodes rows of sizes %j', { tags: 'slow' }, (sizes) => {
  const rows = rowsOf(sizes);
  const frame = { kind: 'rows', rows: packRows(rows), group: 1, from: 2, to: 3, stream: 4, seq: 5 } as const;
  expect(decodeSnapshotFrame(encodeSnapshotFrame(frame))).toEqual(frame);
  expect(unpackRows(frame.rows)).toEqual(rows);
});

it('rejects a truncated row and an empty key', () => {
  const packed = packRows(rowsOf([3]));
  for (let length = 1; length < packed.length; length++) expect(unpackRows(packed.subarray(0, length))).toBeNull();
  expect(unpackRows(packRows([{ key: Buffer.alloc(0), value: Buffer.of(1) }]))).toBeNull();
});
