/** Limits on concurrent batches. */

import { describe, expect, it } from 'vitest';
import { ConcurrencyLimiter } from '../../../src/shardctrl/migration/concurrency-limiter.ts';
import { MemoryController } from '../support/memory-controller.ts';

describe('ConcurrencyLimiter', () => {
  it('limits batches per node', async () => {
    const { map } = await MemoryController.cluster(6, 4, 2);
    const nodesOf = (id: number): string[] =>
      map.shards.find((shard) => shard.id === id)!.members.map(({ node }) => node);
    const apart = map.shards.map(({ id }) => id).filter((id) => !nodesOf(id).some((node) => nodesOf(1).includes(node)));
    const other = apart[0]!;
    const limiter = new ConcurrencyLimiter(map, { total: 3, perNode: 1 });
    limiter.add({ from: 1, to: 1 });
    expect(limiter.hasCapacity({ from: 1, to: other })).toBe(false);
    expect(limiter.hasCapacity({ from: other, to: 1 })).toBe(false);
    expect(limiter.hasCapacity({ from: other, to: other })).toBe(true);
    limiter.add({ from: other, to: other });
    expect(limiter.hasCapacity({ from: other, to: other })).toBe(false);
  });

  it('limits batches in total', async () => {
    const { map } = await MemoryController.cluster(3, 2);
    const limiter = new ConcurrencyLimiter(map, { total: 2, perNode: 10 });
    for (let i = 0; i < 2; i++) {
      expect(limiter.hasCapacity({ from: 1, to: 2 })).toBe(true);
      limiter.add({ from: 1, to: 2 });
    }
    expect(limiter.hasCapacity({ from: 1, to: 2 })).toBe(false);
  });
});
