import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { InflightRequests } from '../../../../src/kv/data/routing/inflight-requests.ts';
import { Operation } from '../../../../src/kv/data/routing/operation.ts';

const operation = (): Operation =>
  new Operation(
    { kind: 'get', key: Buffer.from('k'), consistency: 'linearizable', maxStalenessMs: null },
    { timeoutMs: 1_000, noForward: false, requestId: 'r' },
    null,
    { monotonicMs: () => 0, wallMs: () => 0 },
    () => undefined,
  );

it('behaves like a set', async () => {
  const moves = fc.array(fc.record({ add: fc.boolean(), which: fc.nat(15) }), { maxLength: 200, size: 'max' });
  await fc.assert(
    fc.property(moves, (steps) => {
      const operations = Array.from({ length: 16 }, operation);
      const inflight = new InflightRequests();
      const expected = new Set<Operation>();
      for (const { add, which } of steps) {
        const entry = operations[which]!;
        if (!add) expect(inflight.delete(entry)).toBe(expected.delete(entry));
        else if (!expected.has(entry)) {
          inflight.add(entry);
          expected.add(entry);
        }
        expect(inflight.size).toBe(expected.size);
      }
      expect(new Set(inflight.all())).toEqual(expected);
      inflight.clear();
      expect(inflight.size).toBe(0);
      expect(operations.some((entry) => inflight.delete(entry))).toBe(false);
    }),
  );
});

it('throws if an operation is added twice', () => {
  const inflight = new InflightRequests();
  const entry = operation();
  inflight.add(entry);
  expect(() => inflight.add(entry)).toThrow('invariant');
});
