/** Tests the packing of entry payloads into per-group blocks. */
import { expect, it } from 'vitest';
import { EntryBlocks } from '../../../src/raft/runtime/entry-blocks.ts';

it.each([100, 300, 1_000, 10_000])('packs entries of %i bytes into blocks', (bytes) => {
  const blocks = new EntryBlocks();
  const kept = Array.from({ length: 200 }, () => blocks.keep(Buffer.alloc(2 * bytes).subarray(0, bytes)));
  const buffers = [...new Set(kept.map(({ buffer }) => buffer))];
  expect(buffers.length).toBeLessThan(50);
  expect(buffers.reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThan(2.5 * 200 * bytes);
});
