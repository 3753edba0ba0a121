/** How the throttle divides a given rate. */
import { expect, it } from 'vitest';
import { Throttle } from '../../../../src/kv/cluster/throttle/throttle.js';
import { costOf, type WorkKind } from '../../../../src/kv/cluster/throttle/work.js';
import { SimClock, SimScheduler } from '../../../support/clock.js';

const MIB = 2 ** 20;
const PAGE = { rows: 32, bytes: 32 * 1024 };

function setUp(rate = 4 * MIB) {
  const scheduler = new SimScheduler();
  const node = { isCuttingOver: false };
  const controller = { rate, minRate: MIB, isProbing: false, recordWork: () => undefined };
  const throttle = new Throttle({
    clock: new SimClock(scheduler),
    controller,
    isCuttingOver: () => node.isCuttingOver,
  });
  const repeat = async (kind: WorkKind, page = PAGE, maxBytesPerS: number | null = null): Promise<void> => {
    const job = throttle.start(kind, maxBytesPerS);
    for (;;) await job.pace(page);
  };
  const doneMib = (kind: WorkKind): number => costOf(kind, throttle.stats[kind]) / MIB;
  return { scheduler, node, throttle, repeat, doneMib };
}

it('gives repair most of the rate, however many other jobs there are, and starves none', async () => {
  const { scheduler, repeat, doneMib } = setUp(2.1 * MIB);
  for (const kind of ['copy', 'copy', 'copy', 'cleanup', 'repair'] as const) void repeat(kind);
  await scheduler.runFor(10_000);
  expect([doneMib('repair'), doneMib('copy'), doneMib('cleanup')].map(Math.round)).toEqual([16, 4, 1]);
});

it('does not let one large charge hold up other kinds', async () => {
  const { scheduler, repeat, doneMib } = setUp();
  void repeat('reclaim', { rows: 0, bytes: 1_000 * MIB });
  void repeat('copy');
  await scheduler.runFor(5_000);
  expect(doneMib('copy')).toBeCloseTo(16, 0);
});

it.each([
  [1, 30],
  [100, 10],
])('while it receives %i MiB/s, does %i MiB of its own work in 10 s', async (received, own) => {
  const { scheduler, throttle, repeat, doneMib } = setUp();
  void repeat('copy');
  for (let i = 0; i < 1_000; i++) {
    throttle.charge('restore', { rows: 0, bytes: (received * MIB) / 100 });
    await scheduler.runFor(10);
  }
  expect(doneMib('copy')).toBeCloseTo(own, 0);
});

it.each([4 * MIB, Number.POSITIVE_INFINITY])("keeps to a job's own limit at a rate of %d", async (rate) => {
  const { scheduler, throttle, repeat } = setUp(rate);
  void repeat('verify', PAGE, PAGE.bytes);
  await scheduler.runFor(10_500);
  expect(throttle.stats.verify.bytes).toBe(10 * PAGE.bytes);
});

it('leaves the rate that a limited job does not use to others', async () => {
  const { scheduler, repeat, doneMib } = setUp();
  void repeat('copy', PAGE, 1_024);
  void repeat('copy');
  await scheduler.runFor(5_000);
  expect(doneMib('copy')).toBeCloseTo(20, 0);
});

it('yields to a cutover, but not to slots that stay frozen', async () => {
  const { scheduler, node, repeat, doneMib } = setUp();
  node.isCuttingOver = true;
  void repeat('copy');
  await scheduler.runFor(95);
  expect(doneMib('copy')).toBe(0);
  await scheduler.runFor(1_000);
  expect(doneMib('copy')).toBeCloseTo(4, 0);
});

it('yields to a later cutover although it was idle when the first one ended', async () => {
  const { scheduler, node, throttle, repeat, doneMib } = setUp();
  node.isCuttingOver = true;
  void throttle.start('verify').pace(PAGE);
  await scheduler.runFor(5_000);
  void repeat('copy');
  await scheduler.runFor(95);
  expect(doneMib('copy')).toBe(0);
});

it('releases a cancelled job at once', async () => {
  const job = setUp().throttle.start('copy', 1);
  const pending = job.pace(PAGE);
  job.cancel();
  await expect(Promise.all([pending, job.pace(PAGE)])).resolves.toHaveLength(2);
});
