import { describe, expect, it } from 'vitest';
import { SeededRandom } from '../../src/seeded-random.ts';

describe('SeededRandom', () => {
  it('is deterministic, and forks independent streams', () => {
    const draw = (random: SeededRandom): number[] => Array.from({ length: 5 }, () => random.next());
    expect(draw(new SeededRandom(1))).toEqual(draw(new SeededRandom(1)));
    expect(draw(new SeededRandom(1))).not.toEqual(draw(new SeededRandom(2)));
    const used = new SeededRandom(1);
    draw(used);
    expect(draw(used.fork('disk'))).toEqual(draw(new SeededRandom(1).fork('disk')));
    expect(draw(used.fork('disk'))).not.toEqual(draw(used.fork('net')));
  });

  it('is roughly uniform', () => {
    const random = new SeededRandom('uniform');
    const buckets = new Array<number>(16).fill(0);
    for (let i = 0; i < 16_000; i++) buckets[Math.floor(random.next() * 16)]!++;
    for (const count of buckets) expect(Math.abs(count - 1000)).toBeLessThan(150);
    const ints = new Set(Array.from({ length: 200 }, () => random.int(3, 5)));
    expect([...ints].sort()).toEqual([3, 4, 5]);
    expect(random.shuffle([1, 2, 3, 4]).sort()).toEqual([1, 2, 3, 4]);
  });
});
