/** How the throttle divides a given rate. */
import { expect, it } from 'vitest';
import { type JobOptions, Throttle } from '../../../../src/kv/cluster/throttle/throttle.ts';
import { costOf, type Priority, type WorkKind } from '../../../../src/kv/cluster/throttle/work.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { fixedController } from '../../../support/throttle.ts';

const MIB = 2 ** 20;
const PAGE = { rows: 32, bytes: 32 * 1024 };

function setUp(rate = 4 * MIB) {
  const scheduler = new SimScheduler();
  const node = { isCuttingOver: false };
  const controller = fixedController(rate, MIB);
  const priorities: Partial<Record<WorkKind, Priority>> = {};
  const throttle = new Throttle({
    clock: new SimClock(scheduler),
    controller,
    isCuttingOver: () => node.isCuttingOver,
    priorityOf: (kind) => priorities[kind] ?? 'normal',
  });
  const repeat = async (kind: WorkKind, page = PAGE, options: JobOptions = {}): Promise<void> => {
    const job = throttle.start(kind, options);
    for (;;) await job.pace(page);
  };
  const doneMib = (kind: WorkKind): number => costOf(kind, throttle.stats[kind]) / MIB;
  return { scheduler, node, throttle, repeat, doneMib, controller, priorities };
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
  void repeat('verify', PAGE, { maxBytesPerS: PAGE.bytes });
  await scheduler.runFor(10_500);
  expect(throttle.stats.verify.bytes).toBe(10 * PAGE.bytes);
});

it('leaves the rate that a limited job does not use to others', async () => {
  const { scheduler, repeat, doneMib } = setUp();
  void repeat('copy', PAGE, { maxBytesPerS: 1_024 });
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
  const job = setUp().throttle.start('copy', { maxBytesPerS: 1 });
  const pending = job.pace(PAGE);
  job.cancel();
  await expect(Promise.all([pending, job.pace(PAGE)])).resolves.toHaveLength(2);
});

it('gives all urgent jobs together 4 MiB/s at the minimum rate, and other work no more than before', async () => {
  const { scheduler, priorities, repeat, doneMib } = setUp(MIB);
  priorities.repair = 'urgent';
  for (const kind of ['repair', 'repair', 'copy'] as const) void repeat(kind);
  await scheduler.runFor(10_000);
  expect(doneMib('repair')).toBeCloseTo(40, -1);
  expect(doneMib('copy')).toBeGreaterThan(1);
  expect(doneMib('copy')).toBeLessThan(10.5);
});

it('gives a job the rows that it needs and no more, even during a probe', async () => {
  const { scheduler, controller, throttle, repeat } = setUp(MIB);
  controller.isProbing = true;
  void repeat('copy', PAGE, { minRowsPerS: 3_200 });
  void repeat('verify');
  await scheduler.runFor(10_005);
  expect([throttle.stats.copy.rows, throttle.stats.verify.rows]).toEqual([32_000, 0]);
});

it('releases a waiting job that becomes fast, but keeps to its own limit and paces other work', async () => {
  const { scheduler, priorities, throttle, repeat, doneMib } = setUp(MIB);
  void throttle.start('reclaim').pace({ rows: 0, bytes: 1_000 * MIB });
  void repeat('copy', PAGE, { maxBytesPerS: 10 * MIB });
  void repeat('backup');
  await scheduler.runFor(1_000);
  expect(doneMib('reclaim')).toBe(0);
  Object.assign(priorities, { reclaim: 'fast', copy: 'fast' });
  await scheduler.runFor(4_000);
  expect(doneMib('reclaim')).toBe(250);
  expect(throttle.stats.copy.bytes / MIB).toBeCloseTo(41, -1);
  expect(doneMib('backup')).toBeLessThan(5.5);
});

/** Repeats a step of 1 MiB that takes `stepMs`, at a rate that would allow one in 1,000 s. Returns the steps in 10 s. */
async function fairSteps(kind: WorkKind, stepMs: number, { targetMs = 50, jobs = 1, isPipelined = false } = {}) {
  const { scheduler, controller, throttle } = setUp();
  Object.assign(controller, { rate: 64, minRate: 64, targetMs });
  let steps = 0;
  const run = async (): Promise<void> => {
    const job = throttle.start(kind);
    for (;;) {
      await job.pace({ rows: 0, bytes: 16 * MIB });
      steps++;
      if (isPipelined) scheduler.after(stepMs, job.hold());
      else await new Promise<void>((resolve) => scheduler.after(stepMs, resolve));
    }
  };
  for (let i = 0; i < jobs; i++) void run();
  await scheduler.runFor(9_999);
  return steps;
}

it.each([
  ['copy', 10, 500],
  ['copy', 100, 50],
  ['restore', 10, 500],
  ['snapshot', 10, 500],
  ['backup', 10, 334],
  ['cleanup', 10, 200],
  ['reclaim', 2_000, 1],
] as const)('guarantees %s its share of the time: steps of %i ms run %i times in 10 s', async (kind, stepMs, steps) => {
  expect(await fairSteps(kind, stepMs)).toBe(steps);
});

it('counts a step until it is confirmed, and gives several jobs of a kind one share', async () => {
  expect(await fairSteps('copy', 10, { isPipelined: true })).toBe(500);
  expect(await fairSteps('copy', 10, { jobs: 4 })).toBe(500);
});

it('shrinks the share with a target below the default, and does not raise it with one above', async () => {
  expect(await fairSteps('copy', 10, { targetMs: 25 })).toBe(200);
  expect(await fairSteps('copy', 10, { targetMs: 500 })).toBe(500);
});

it('keeps the guarantee after a job has ended without notice', async () => {
  const { scheduler, controller, throttle } = setUp();
  Object.assign(controller, { rate: 64, minRate: 64, targetMs: 50 });
  for (let i = 0; i < 2; i++) void throttle.start('backup').pace({ rows: 1, bytes: 100 * MIB });
  await scheduler.runFor(1_100);
  expect(throttle.stats.backup.rows).toBe(2);
});

it('forecasts more time for a busier event loop and for a lower limit, down to the minimum rate', () => {
  const { controller, throttle } = setUp();
  const seconds = (limitMs?: number) => throttle.forecastMs('copy', { rows: 0, bytes: 240 * MIB }, limitMs) / 1_000;
  expect([seconds(), seconds(200), seconds(25), seconds(1)]).toEqual([10, 10, 40, 240]);
  controller.utilization = 1;
  expect(seconds()).toBe(40);
});
