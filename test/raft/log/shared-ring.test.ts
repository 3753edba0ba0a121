/** Tests the ring buffer between the main thread and the log worker. */
import { expect, it } from 'vitest';
import { FrameKind, RingReader, RingWriter, SharedControl } from '../../../src/raft/log/shared-ring.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';

const CAPACITY = 256;

it('delivers frames of any size in order, with at most two large ones in flight', () => {
  const control = new SharedControl();
  const memory = new SharedArrayBuffer(CAPACITY);
  const large: ArrayBuffer[] = [];
  const writer = new RingWriter(control, memory, (bytes) => large.push(bytes));
  const reader = new RingReader(control, memory, () => large.shift()!);
  const random = new SeededRandom('frames');
  const sent: string[] = [];
  let mostLarge = 0;
  for (let i = 0; i < 5_000; i++) {
    const frame = Buffer.alloc(Math.floor(random.next() ** 3 * 2 * CAPACITY), i);
    if (!writer.push(FrameKind.Batch, frame)) {
      expect(reader.take(Number.POSITIVE_INFINITY).map(({ bytes }) => bytes.toString('hex'))).toEqual(sent.splice(0));
      reader.release(0);
      expect(writer.push(FrameKind.Batch, frame)).toBe(true);
    }
    sent.push(frame.toString('hex'));
    // The encoder reuses its buffer.
    frame.fill(0);
    mostLarge = Math.max(mostLarge, large.length);
  }
  expect(mostLarge).toBe(2);
});
