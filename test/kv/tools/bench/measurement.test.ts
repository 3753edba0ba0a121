/** The schedule, the percentiles and the bottleneck of `quorate bench`, in simulated time. */
import { expect, it } from 'vitest';
import { summaryNotes } from '../../../../src/kv/cli/commands/bench/report.ts';
import { type Figures, Measurement, type Schedule } from '../../../../src/kv/tools/bench/measurement.ts';
import { SimScheduler } from '../../../support/clock.ts';

interface Scenario extends Partial<Schedule> {
  /** The time of the response to a request. Default: 2 ms later. */
  readonly respondAtMs?: (sentMs: number) => number;
  readonly fails?: (sentMs: number) => boolean;
  readonly busyShare?: number;
  /** The timers of the process that fall into this span fire at its end. */
  readonly pauseMs?: readonly [from: number, to: number];
  readonly abortAtMs?: number;
}

async function run(scenario: Scenario) {
  const { respondAtMs = (sentMs) => sentMs + 2, fails, busyShare = 0.1, pauseMs = [0, 0], abortAtMs } = scenario;
  const schedule = { rate: 100, warmUpMs: 0, durationMs: 10_000, concurrency: 4, ...scenario };
  const time = new SimScheduler();
  const at = (ms: number, run: () => void) => time.at(ms > pauseMs[0] && ms < pauseMs[1] ? pauseMs[1] : ms, run);
  const sentMs: number[] = [];
  const intervals: Figures[] = [];
  const stop = new AbortController();
  if (abortAtMs !== undefined) at(abortAtMs, () => stop.abort());
  let [inFlight, mostInFlight] = [0, 0];
  const measurement = new Measurement(
    schedule,
    {
      clock: { monotonicMs: () => time.nowMs, after: (delayMs, run) => at(time.nowMs + delayMs, run) },
      async request() {
        const nowMs = time.nowMs;
        sentMs.push(nowMs);
        mostInFlight = Math.max(mostInFlight, ++inFlight);
        await new Promise<void>((resolve) => at(respondAtMs(nowMs), resolve));
        inFlight--;
        if (fails?.(nowMs)) throw new Error(`failed at ${nowMs}`);
      },
      busyMs: () => time.nowMs * busyShare,
      onInterval: (figures) => intervals.push(figures),
    },
    stop.signal,
  );
  const ended = measurement.finished.then((total) => ({ total, endMs: time.nowMs, inFlightAtEnd: inFlight }));
  await time.runFor(60_000);
  const result = await ended;
  return { ...result, sentMs, intervals, mostInFlight, notes: summaryNotes(result.total, schedule).join('\n') };
}

const stalled = (fromMs: number, toMs: number) => (sentMs: number) =>
  sentMs >= fromMs && sentMs < toMs ? toMs : sentMs + 2;

it('sends each request at its due time, and reports every second', async () => {
  const { total, sentMs, intervals, notes } = await run({});
  expect(sentMs).toEqual(Array.from({ length: 1000 }, (_, i) => i * 10));
  expect(intervals.map(({ succeeded }) => succeeded)).toEqual(Array(10).fill(100));
  expect(total).toMatchObject({ succeeded: 1000, errors: 0, unsent: 0, durationMs: 10_000, p50Ms: 2, p99Ms: 2 });
  expect([total.bottleneck, notes]).toEqual([null, '']);
});

it('does not count the warm-up', async () => {
  const { total, sentMs } = await run({ warmUpMs: 500, respondAtMs: stalled(0, 300) });
  expect(sentMs).toHaveLength(1050);
  expect(total).toMatchObject({ succeeded: 1000, durationMs: 10_000, maxMs: 2 });
});

it('charges a stall to every request that it delays', async () => {
  const { total, intervals } = await run({ respondAtMs: stalled(3000, 5000) });
  // Only four requests were in flight, but the slowest 1 % are the ten that were due first.
  expect(total.p99Ms).toBeCloseTo(1905, -1);
  expect(total).toMatchObject({ succeeded: 1000, p50Ms: 2, bottleneck: null });
  expect(intervals[3]).toMatchObject({ succeeded: 0, unsent: 96, bottleneck: 'cluster' });
});

it('counts the wait of requests that are still unsent at the end', async () => {
  const { total } = await run({ respondAtMs: stalled(8000, 10_001) });
  expect(total.unsent).toBe(196);
  expect(total.p99Ms).toBeCloseTo(1901, -1);
});

it('ends on time and names the cluster at a rate that is out of reach', async () => {
  const { total, endMs, mostInFlight, notes } = await run({ rate: 1_000_000, warmUpMs: 500, durationMs: 2000 });
  expect(mostInFlight).toBe(4);
  expect(endMs).toBeLessThanOrEqual(2502);
  expect(total.succeeded).toBeCloseTo(4000, -1);
  expect(total.succeeded + total.unsent).toBe(2_000_000);
  expect(total.bottleneck).toBe('cluster');
  expect(notes).toContain('the cluster did not keep up with 1000000 requests per second');
});

it.each([
  { busyShare: 0.5, bottleneck: 'cluster', note: 'the cluster was the limit' },
  { busyShare: 0.95, bottleneck: 'bench', note: 'bench itself was the bottleneck for 2.0s of 2.0s' },
])('at full speed, names $bottleneck if the event loop is $busyShare busy', async ({ busyShare, bottleneck, note }) => {
  const { total, notes } = await run({ rate: 0, durationMs: 2000, busyShare });
  expect(total).toMatchObject({ succeeded: 4000, p99Ms: 2, bottleneck });
  expect(notes).toContain(note);
});

it('says so if its own process was paused', async () => {
  const { total, notes } = await run({ pauseMs: [3000, 5000] });
  expect(total.maxMs).toBeGreaterThan(1900);
  expect(notes).toContain('bench itself was the bottleneck for 2.0s of 10.0s');
});

it('counts a failed request as an error and in the latency, but not in the rate', async () => {
  const fails = (sentMs: number) => sentMs % 100 === 0;
  const { total, notes } = await run({ fails, respondAtMs: (sentMs) => sentMs + (fails(sentMs) ? 50 : 2) });
  expect(total).toMatchObject({ succeeded: 900, errors: 100 });
  expect(total.p99Ms).toBeCloseTo(50, 0);
  expect(notes).toBe('100 requests failed; the first: failed at 0');
});

it('stops sending at the signal, and waits for the requests in flight', async () => {
  const { total, sentMs, inFlightAtEnd } = await run({ abortAtMs: 2505, respondAtMs: (sentMs) => sentMs + 30 });
  expect([sentMs.at(-1), inFlightAtEnd]).toEqual([2500, 0]);
  expect(total).toMatchObject({ succeeded: 251, durationMs: 2505 });
});

// Node.js prints a TimeoutNegativeWarning for a negative delay.
it('sets no timer in the past if sending takes until after the next due time', async () => {
  const time = new SimScheduler();
  const delaysMs: number[] = [];
  let sendingMs = 0;
  const after = (delayMs: number, run: () => void) => {
    delaysMs.push(delayMs);
    return time.after(Math.max(1, delayMs), run);
  };
  const { finished } = new Measurement(
    { rate: 1_000, warmUpMs: 0, durationMs: 100, concurrency: 1 },
    {
      clock: { monotonicMs: () => time.nowMs + sendingMs, after },
      request: () => {
        sendingMs += 5;
        return new Promise((resolve) => time.after(1, () => resolve()));
      },
      busyMs: () => 0,
      onInterval() {},
    },
    new AbortController().signal,
  );
  await time.runFor(1_000);
  await finished;
  expect(Math.min(...delaysMs)).toBe(0);
});
