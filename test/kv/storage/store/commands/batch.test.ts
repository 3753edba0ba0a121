import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { encodeParts } from '../../../../../src/kv/api/format/parts.ts';
import { MAX_BATCH_OPS } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import { decodeCommand, encodeCommand, setTimestamp } from '../../../../../src/kv/storage/store/index.ts';
import { del, EVERYTHING, idempotencyOf, put } from '../support/commands.ts';
import { A } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';

async function shardWith(slots = EVERYTHING): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots });
  return shard;
}

function joined(parts: Buffer[]): Buffer {
  const bytes = Buffer.concat([encodeCommand({ kind: 'batch', writes: [] }, 0), encodeParts(parts)]);
  setTimestamp(bytes, 1);
  return bytes;
}

describe('the batch command', () => {
  it('has the results and the effect of its writes applied one by one', { tags: 'slow' }, async () => {
    const key = fc.constantFrom('{a}1', '{a}2', '{b}');
    const options = fc.record(
      {
        idempotency: fc
          .tuple(fc.constantFrom('s', 't'), fc.nat(1))
          .map(([name, request]) => idempotencyOf(name, request)),
        condition: fc.constantFrom({ kind: 'exists' } as const, { kind: 'absent' } as const),
        ttlMs: fc.constant(5),
      },
      { requiredKeys: [] },
    );
    const write = fc
      .tuple(key, options, fc.boolean())
      .map(([k, more, isPut]) => (isPut ? put(k, 'v', more) : del(k, more)));
    await fc.assert(
      fc.property(fc.array(write, { minLength: 1 }), async (writes) => {
        const [one, all] = [await shardWith(A), await shardWith(A)];
        const results = writes.map((each) => one.apply(each));
        expect(all.apply({ kind: 'batch', writes })).toEqual({ kind: 'batched', results });
        expect(all.machine.stateHash()).toBe(one.machine.stateHash());
      }),
      { numRuns: 30 },
    );
  });

  it('ends once it has read 8 MiB of stored values', async () => {
    const shard = await shardWith();
    const keys = Array.from({ length: 12 }, (_, i) => `k${i}`);
    for (const key of keys) shard.apply(put(key, 'x'.repeat(1024 * 1024)));
    expect(shard.apply({ kind: 'batch', writes: keys.map((key) => del(key)) })).toHaveProperty('results.length', 8);
    expect(shard.machine.servedTotals().keys).toBe(4);
  });

  it('counts as many entries as it has writes', async () => {
    const { machine } = await shardWith();
    const write = encodeCommand(put('a', 'v'), 0);
    expect([machine.weigh(write), machine.weigh(joined([write, write, write]))]).toEqual([1, 3]);
  });

  it('is rejected unless it consists of whole writes', () => {
    const write = encodeCommand(del('a'), 0);
    const invalid = [
      joined([write]).subarray(0, -1),
      Buffer.concat([joined([write]), Buffer.of(0)]),
      joined([Buffer.alloc(0)]),
      joined([joined([write])]),
      joined([encodeCommand({ kind: 'init', slots: A }, 0)]),
      joined(Array(MAX_BATCH_OPS + 1).fill(write)),
    ];
    for (const bytes of invalid) expect(decodeCommand(bytes)).toHaveProperty('kind', 'malformed');
  });
});
