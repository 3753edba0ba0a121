/** Tests the ring buffer between the main thread and the log worker. */
import { expect, it } from 'vitest';
import { FrameKind, RingReader, RingWriter, SharedControl } from '../../../src/raft/log/shared-ring.js';

const MIB = 1024 * 1024;

it('grows for a large frame and shrinks after many small ones', () => {
  const control = new SharedControl();
  const memory = new SharedArrayBuffer(MIB);
  const rings: SharedArrayBuffer[] = [];
  let next = 0;
  const writer = new RingWriter(control, memory, (ring) => rings.push(ring));
  const reader = new RingReader(control, memory, () => rings[next++]!);
  const pass = (bytes: number, value: number): void => {
    const frame = Buffer.alloc(bytes, value);
    expect(writer.push(FrameKind.Batch, frame)).toBe(true);
    const [taken] = reader.take(1);
    expect(taken!.bytes.equals(frame)).toBe(true);
    control.release(control.written, 0);
  };
  pass(100, 1);
  pass(10 * MIB, 2);
  for (let i = 0; i < 300; i++) pass(1_000, i % 256);
  expect(rings.map(({ byteLength }) => byteLength / MIB)).toEqual([32, 1]);
  pass(20 * MIB, 3);
  expect(rings).toHaveLength(3);
});
