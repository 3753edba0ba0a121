/** The hand-written parts of the snapshot format must match what earlier builds read and compute. */
import { randomBytes } from 'node:crypto';
import { crc32c } from '@node-rs/crc32';
import { unpack } from 'msgpackr';
import { expect, it } from 'vitest';
import { crcOfRows, encodeSnapshotFrame } from '../../../../src/raft/runtime/snapshot/snapshot-codec.js';

it.each([[[]], [[0, 1, 255, 256, 65_536]]])('encodes rows of sizes %j as plain MessagePack', (sizes) => {
  const rows = sizes.map((size) => [randomBytes(size + 1), randomBytes(size)] as const);
  const frame = { kind: 'rows', rows, group: 1, from: 2, to: 3, stream: 4, seq: 5 } as const;
  expect(unpack(encodeSnapshotFrame(frame).subarray(1))).toEqual(frame);
  expect(crcOfRows(rows, 7)).toBe(rows.flat().reduce((crc, bytes) => crc32c(bytes, crc), 7));
});
