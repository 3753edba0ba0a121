/** Decaying slot rates and key sampling. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { RESERVED_START } from '../../../../src/kv/api/data/reserved-keys.ts';
import { HALF_LIFE_S, LoadMeter } from '../../../../src/kv/reshard/load/load-meter.ts';
import type { KeyRate } from '../../../../src/kv/reshard/load/load-rates.ts';
import { lockKey } from '../../../../src/kv/storage/store/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const HOUR_S = 3_600;

const errorOf = ({ excess, deviation }: KeyRate): number => excess + 2 * deviation;

class World {
  readonly scheduler = new SimScheduler();
  readonly meter = new LoadMeter(new SimClock(this.scheduler), new SeededRandom(7));

  constructor() {
    this.meter.start();
  }

  /** `perSecond` reads and half as many writes of the key, evenly. */
  async send(
    slot: number,
    perSecond: number,
    seconds: number,
    keyOf: (i: number) => string = () => 'k',
  ): Promise<void> {
    for (let i = 0; i < perSecond * seconds; i++) {
      if (this.meter.countRead(slot)) this.meter.sampleKey(Buffer.from(keyOf(i)));
      if (i % 2 === 0 && this.meter.countWrite(slot)) this.meter.sampleKey(Buffer.from(keyOf(i)));
      await this.scheduler.runFor(1_000 / perSecond);
    }
  }

  of(slot: number) {
    return this.meter.slots().find((rate) => rate.slot === slot) ?? { slot, reads: 0, writes: 0 };
  }
}

describe('slot rates', () => {
  it('match a steady load within seconds of starting', async () => {
    const world = new World();
    for (const seconds of [5, 20, 120]) {
      await world.send(9, 20, seconds);
      const { reads, writes } = world.of(9);
      expect(reads).toBeGreaterThan(19);
      expect(reads).toBeLessThan(21.5);
      expect(writes / reads).toBeCloseTo(0.5, 1);
    }
    expect(world.meter.slots().map(({ slot }) => slot)).toEqual([9]);
    expect(world.meter.sum([[0, 8]])).toEqual({ reads: 0, writes: 0 });
    expect(world.meter.sum([[5, 9]]).reads).toBeCloseTo(world.of(9).reads, 9);
  });

  it('halve every idle half-life and eventually disappear', { tags: 'slow' }, async () => {
    const world = new World();
    await world.send(3, 10, 600);
    const full = world.of(3).reads;
    for (let halves = 1; halves <= 5; halves++) {
      await world.scheduler.runFor(HALF_LIFE_S * 1_000);
      expect(world.of(3).reads).toBeCloseTo(full / 2 ** halves, 2);
    }
    await world.scheduler.runFor(30 * HALF_LIFE_S * 1_000);
    expect(world.meter.slots()).toEqual([]);
  });

  it('stay accurate after days', { tags: 'slow' }, async () => {
    const world = new World();
    await world.scheduler.runFor(50 * HOUR_S * 1_000);
    await world.send(4, 10, 600);
    expect(world.of(4).reads).toBeGreaterThan(9.8);
    expect(world.of(4).reads).toBeLessThan(10.2);
    const [key] = world.meter.keys().keys;
    expect(key!.rate).toBeGreaterThan(15 - errorOf(key!));
  });

  it('are unaffected by rescaling', { tags: 'slow' }, async () => {
    const rates = async (pauseSeconds: number) => {
      const world = new World();
      await world.scheduler.runFor(pauseSeconds * 1_000);
      await world.send(4, 5, 300);
      return world.of(4).reads;
    };
    // The hourly rescale falls within the first run.
    expect(await rates(HOUR_S - 100)).toBeCloseTo(await rates(HOUR_S / 2), 1);
  });
});

describe('recent rates', () => {
  it('follow a change of load within 10 s, in both directions', async () => {
    const world = new World();
    await world.scheduler.runFor(600_000);
    for (const perSecond of [620, 20]) {
      await world.send(9, perSecond, 10);
      const { reads, writes } = world.meter.recent.sum([[0, 9]]);
      expect(reads / perSecond).toBeCloseTo(1, 1);
      expect(writes / perSecond).toBeCloseTo(0.5, 1);
      expect(world.meter.recent.slots()).toEqual([{ slot: 9, reads, writes }]);
      const [key] = world.meter.recent.keys().keys;
      expect(Math.abs(key!.rate - 1.5 * perSecond)).toBeLessThan(errorOf(key!));
    }
    await world.scheduler.runFor(10_000);
    expect([world.meter.recent.slots(), world.meter.recent.keys().keys]).toEqual([[], []]);
    expect(world.meter.recent.totals).toEqual({ reads: 6_400, writes: 3_200 });
  });

  it('are right on a node that has just started', async () => {
    const world = new World();
    await world.send(9, 100, 2);
    expect(world.meter.recent.sum([[9, 9]]).reads).toBeCloseTo(100);
  });
});

it('counts every wait for a lock, apart from the requests and except for reserved keys', async () => {
  const { meter, scheduler } = new World();
  // Long enough to include a reset of the weight.
  for (let second = 0; second < HOUR_S + 30; second++) {
    for (const key of [Buffer.from('stock'), RESERVED_START]) meter.countWait(lockKey(key));
    await scheduler.runFor(1_000);
  }
  for (const rates of [meter, meter.recent]) {
    expect(rates.keys('waits').keys).toEqual([
      { key: Buffer.from('stock'), rate: expect.closeTo(1, 1), excess: 0, deviation: 0 },
    ]);
    expect(rates.keys('requests').keys).toEqual([]);
  }
});

describe('hot keys', () => {
  it('are found among many, within the reported error', async () => {
    const world = new World();
    const random = new SeededRandom(3);
    // Three keys get half of the requests.
    const keyOf = (): string => (random.chance(0.5) ? `hot${random.int(0, 2)}` : `cold${random.int(0, 20_000)}`);
    await world.send(1, 200, 60, keyOf);
    const { keys, floor } = world.meter.keys();
    const hottest = [...keys].sort((a, b) => b.rate - a.rate).slice(0, 3);
    expect(hottest.map(({ key }) => String(key)).sort()).toEqual(['hot0', 'hot1', 'hot2']);
    // 300 requests a second in all.
    for (const key of hottest) expect(Math.abs(key.rate - 50)).toBeLessThan(errorOf(key) + 3);
    expect(floor).toBeGreaterThan(0);
    expect(floor).toBeLessThan(10);
  });

  it('are not missed under a cyclic workload', async () => {
    const world = new World();
    await world.send(1, 80, 60, (i) => `k${i % 8}`);
    const { keys } = world.meter.keys();
    expect(keys).toHaveLength(8);
    for (const key of keys) {
      // Every other one is written as well.
      const truth = Number(String(key.key).slice(1)) % 2 === 0 ? 20 : 10;
      expect(Math.abs(key.rate - truth)).toBeLessThan(errorOf(key) + 1);
    }
  });

  it('may be arbitrary bytes', { tags: 'slow' }, async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 1, maxLength: 64 }), (key) => {
        const { meter } = new World();
        meter.sampleKey(key);
        expect(meter.keys().keys.map((rate) => rate.key)).toEqual([Buffer.from(key)]);
      }),
    );
  });
});
