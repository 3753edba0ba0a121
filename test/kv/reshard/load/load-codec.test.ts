/** Encoding and validation of load reports. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  eachRate,
  eachSize,
  encodeRates,
  encodeSizes,
  loadResponseSchema,
} from '../../../../src/kv/reshard/load/load-codec.ts';

const slot = fc.integer({ min: 0, max: 16_383 });
const rate = fc.float({ min: 0, noNaN: true, noDefaultInfinity: true });
const rates = fc.array(fc.record({ slot, reads: rate, writes: rate }));
const sizes = fc.array(fc.record({ slot, bytes: fc.nat() }));
const report = (table: Uint8Array, size: Uint8Array = Buffer.alloc(0)) => ({
  rates: table,
  leads: [{ shard: 1, term: 2, sizes: size }],
  keys: [],
  floor: 0,
  waits: { keys: [], floor: 0 },
});

describe('a load report', () => {
  it('round-trips', async () => {
    await fc.assert(
      fc.property(rates, sizes, (listed, stored) => {
        const parsed = loadResponseSchema.parse(report(encodeRates(listed), encodeSizes(stored)));
        const found: object[] = [];
        eachRate(parsed.rates, (slot, reads, writes) => void found.push({ slot, reads, writes }));
        eachSize(parsed.leads[0]!.sizes, (slot, bytes) => void found.push({ slot, bytes }));
        expect(found).toEqual([...listed, ...stored]);
      }),
    );
  });

  it('is rejected if truncated or if a slot or amount is invalid', () => {
    const accepted = (table: Uint8Array, size?: Uint8Array) =>
      loadResponseSchema.safeParse(report(table, size)).success;
    expect(accepted(encodeRates([{ slot: 1, reads: 1, writes: 1 }]).subarray(1))).toBe(false);
    expect(accepted(encodeRates([{ slot: 16_384, reads: 1, writes: 1 }]))).toBe(false);
    expect(accepted(encodeRates([{ slot: 1, reads: Number.NaN, writes: 1 }]))).toBe(false);
    expect(accepted(encodeRates([{ slot: 1, reads: 1, writes: -1 }]))).toBe(false);
    expect(accepted(Buffer.alloc(0), encodeSizes([{ slot: 20_000, bytes: 1 }]))).toBe(false);
    expect(accepted(Buffer.alloc(0), encodeSizes([{ slot: 1, bytes: Number.POSITIVE_INFINITY }]))).toBe(false);
    expect(accepted(Buffer.alloc(0), Buffer.alloc(9))).toBe(false);
    expect(accepted(Buffer.alloc(0))).toBe(true);
  });
});
