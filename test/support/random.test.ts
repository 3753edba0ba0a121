import { describe, expect, it } from 'vitest';
import { SimRandom } from '../../src/kv/chaos/support/random.js';

describe('SimRandom', () => {
  it('is deterministic, and forks independent streams', () => {
    const draw = (random: SimRandom): number[] => Array.from({ length: 5 }, () => random.next());
    expect(draw(new SimRandom(1))).toEqual(draw(new SimRandom(1)));
    expect(draw(new SimRandom(1))).not.toEqual(draw(new SimRandom(2)));
    const used = new SimRandom(1);
    draw(used);
    expect(draw(used.fork('disk'))).toEqual(draw(new SimRandom(1).fork('disk')));
    expect(draw(used.fork('disk'))).not.toEqual(draw(used.fork('net')));
  });

  it('is roughly uniform', () => {
    const random = new SimRandom('uniform');
    const buckets = new Array<number>(16).fill(0);
    for (let i = 0; i < 16_000; i++) buckets[Math.floor(random.next() * 16)]!++;
    for (const count of buckets) expect(Math.abs(count - 1000)).toBeLessThan(150);
    const ints = new Set(Array.from({ length: 200 }, () => random.int(3, 5)));
    expect([...ints].sort()).toEqual([3, 4, 5]);
    expect(random.shuffle([1, 2, 3, 4]).sort()).toEqual([1, 2, 3, 4]);
  });
});
