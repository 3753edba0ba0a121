import { expect, it } from 'vitest';
import { Throttle } from '../../../../src/kv/cluster/throttle/throttle.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { SimEngines } from '../../../support/engine/sim-engine.ts';
import { ShortLists } from './short-lists.ts';

const withShortReads = <T>(run: () => Promise<T>) =>
  new ShortLists(new SeededRandom(153_638_055).fork('short lists')).during(run);

it('lowers the step of a backup', async () => {
  const throttle = new Throttle({ clock: new SimClock(new SimScheduler()), controller: { rate: Infinity } } as never);
  expect(throttle.start('backup').step.bytes).toBeGreaterThan(1_000);
  expect(await withShortReads(async () => throttle.start('backup').step.bytes)).toBe(1_000);
});

it('lets the engine read up to the limit that its caller has set', async () => {
  const scheduler = new SimScheduler();
  const rows = Array.from({ length: 50 }, (_, i) => ({ key: Buffer.of(1, i), value: Buffer.alloc(100) }));
  const found = withShortReads(async () => {
    const engine = await new SimEngines({ clock: new SimClock(scheduler), delayMs: () => 1 }).open('g1-1');
    await engine.write(rows);
    return engine.snapshot().range({ gte: Buffer.of(1), lt: Buffer.of(2), maxBytes: 32_768 });
  });
  await scheduler.runFor(100);
  expect(await found).toHaveLength(rows.length);
});
