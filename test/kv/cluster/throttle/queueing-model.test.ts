/** Runs the throttles of two nodes against one FIFO server, which Poisson requests share with background pages. */
import { expect, it } from 'vitest';
import { RateController, type ThrottleSettings } from '../../../../src/kv/cluster/throttle/rate-controller.ts';
import { Throttle } from '../../../../src/kv/cluster/throttle/throttle.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const MIN_ROWS_PER_S = 256;
const ROW_MS = 0.04;
/** After the server has handled a page, until it is confirmed. */
const COMMIT_MS = 5;

const NODES = ['gateway', 'worker'] as const;
type Node = (typeof NODES)[number];

class Model {
  readonly #scheduler = new SimScheduler();
  readonly #clock = new SimClock(this.#scheduler);
  readonly #random = new SeededRandom(1);
  #servedMs = 0;
  /** The node whose event loop is the server. Null if the server is a disk or a link. */
  eventLoopOf: Node | null = 'gateway';
  isCuttingOver = false;
  /** Only this node has clients. */
  readonly gateway: RateController;
  readonly worker: RateController;
  /** The limit of the plan that the worker runs. */
  planLatencyMs: number | undefined;
  requestsPerS = 300;
  networkMs = 1;
  #freeAtMs = 0;
  #latencies: number[] = [];
  #rows = 0;

  constructor(goal = { latencyMs: 50, latencyPercent: 200 }) {
    this.gateway = this.#controller('gateway', goal);
    this.worker = this.#controller('worker', goal);
    const requestGapMs = () => (this.requestsPerS === 0 ? 100 : this.#exponential(1_000 / this.requestsPerS));
    this.#repeat(requestGapMs, () => this.#request());
    this.#repeat(
      () => 1_001,
      () => {
        this.gateway.onReport('worker', this.worker.report());
        this.worker.onReport('gateway', this.gateway.report());
      },
    );
  }

  /** Starts an endless copy that sends pages as fast as it may, with up to four in flight. Returns its stop. */
  startWork(controller = this.worker): () => void {
    let isStopped = false;
    const job = new Throttle({
      clock: this.#clock,
      controller,
      isCuttingOver: () => false,
      priorityOf: () => 'normal',
    }).start('copy');
    const send = async (): Promise<void> => {
      const { rows } = job.step;
      await job.pace({ rows, bytes: 0 });
      this.#rows += rows;
      const tookMs = this.#serve(rows * ROW_MS) + COMMIT_MS;
      this.#clock.after(tookMs, job.hold());
      if (!isStopped) this.#clock.after(tookMs, send);
    };
    for (let i = 0; i < 4; i++) void send();
    return () => {
      isStopped = true;
    };
  }

  /** Stalls that the baseline does not learn of. */
  stallsOutsideProbes(everyMs: number, durationMs: number): void {
    this.#repeat(
      () => this.#exponential(everyMs),
      () => this.gateway.isProbing || this.#serve(durationMs),
    );
  }

  async run(seconds: number): Promise<{ p99Ms: number; rowsPerS: number }> {
    [this.#latencies, this.#rows] = [[], 0];
    await this.#scheduler.runFor(1_000 * seconds);
    const sorted = Float64Array.from(this.#latencies).sort();
    return { p99Ms: sorted[Math.floor(0.99 * sorted.length)]!, rowsPerS: this.#rows / seconds };
  }

  #controller(node: Node, goal: Omit<ThrottleSettings, 'minRateBytes'>): RateController {
    const clock = this.#clock;
    const controller = new RateController({
      clock,
      settings: { minRateBytes: MIN_ROWS_PER_S * 1_024, ...goal },
      planLatencyMs: () => (node === 'worker' ? this.planLatencyMs : undefined),
      isCuttingOver: () => this.isCuttingOver,
      clusterMs: () => clock.wallMs(),
      busyMs: () =>
        node === this.eventLoopOf ? this.#servedMs - Math.max(0, this.#freeAtMs - this.#scheduler.nowMs) : 0,
    });
    controller.start();
    return controller;
  }

  #request(): void {
    if (this.requestsPerS === 0) return;
    const latencyMs = this.networkMs + this.#serve(this.#exponential(1));
    this.#latencies.push(latencyMs);
    this.gateway.recordRequest(latencyMs);
  }

  /** Returns the time until the server has done the work. */
  #serve(serviceMs: number): number {
    this.#servedMs += serviceMs;
    this.#freeAtMs = Math.max(this.#freeAtMs, this.#scheduler.nowMs) + serviceMs;
    return this.#freeAtMs - this.#scheduler.nowMs;
  }

  #exponential(mean: number): number {
    return -mean * Math.log(1 - this.#random.next());
  }

  #repeat(gapMs: () => number, run: () => void): void {
    this.#clock.after(gapMs(), () => {
      run();
      this.#repeat(gapMs, run);
    });
  }
}

async function working(model = new Model(), node: Node = 'worker') {
  const rest = await model.run(30);
  model.startWork(model[node]);
  return { model, rest };
}

/** The rows per second that would use all of the time that clients leave. */
const spareRowsPerS = ({ requestsPerS }: Model): number => (1_000 - requestsPerS) / ROW_MS;

it.each(NODES)('uses most of the spare time within 50 ms: work on the %s', { tags: 'slow' }, async (node) => {
  const { model } = await working(new Model(), node);
  // The second interval would reveal a baseline that drifts.
  for (const seconds of [60, 120]) {
    const { p99Ms, rowsPerS } = await model.run(seconds);
    expect(p99Ms).toBeLessThan(50);
    expect(rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 2);
  }
});

it.each(NODES)(
  'rarely overloads a disk, whose saturation it cannot see: work on the %s',
  { tags: 'slow' },
  async (node) => {
    const { model } = await working(Object.assign(new Model(), { eventLoopOf: null }), node);
    const { p99Ms, rowsPerS } = await model.run(180);
    expect(p99Ms).toBeLessThan(50);
    expect(rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 2);
  },
);

it.each(NODES)('keeps to a percentage that is set alone: work on the %s', { tags: 'slow' }, async (node) => {
  const { model, rest } = await working(new Model({ latencyMs: 0, latencyPercent: 300 }), node);
  for (const seconds of [60, 120]) {
    const { p99Ms, rowsPerS } = await model.run(seconds);
    expect(p99Ms).toBeLessThan(3 * rest.p99Ms);
    expect(rowsPerS).toBeGreaterThan(2 * MIN_ROWS_PER_S);
  }
});

it("applies a plan's limit to the clients of a node that does none of its work, and only meanwhile", async () => {
  const model = Object.assign(new Model(), { planLatencyMs: 25 as number | undefined });
  await working(model);
  expect((await model.run(30)).p99Ms).toBeLessThan(25);
  expect(model.gateway.targetMs).toBe(25);
  model.planLatencyMs = undefined;
  await model.run(2);
  expect(model.gateway.targetMs).toBe(50);
});

it('starts at a useful rate', async () => {
  const { model } = await working();
  expect((await model.run(1)).rowsPerS).toBeGreaterThan(4_000);
});

it('keeps its fair share while stalls with another cause miss the target', async () => {
  const { model } = await working();
  model.stallsOutsideProbes(500, 80);
  await model.run(15);
  expect((await model.run(20)).rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 4);
});

it('allows distant nodes twice their latency at rest, and follows it during the work', { tags: 'slow' }, async () => {
  const { model, rest } = await working(Object.assign(new Model(), { networkMs: 80 }));
  const { p99Ms, rowsPerS } = await model.run(30);
  expect(p99Ms).toBeLessThan(2 * rest.p99Ms);
  expect(rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 2);
  model.networkMs = 300;
  await model.run(25);
  expect(model.gateway.targetMs).toBeGreaterThan(600);
  model.networkMs = 1;
  await model.run(15);
  expect((await model.run(60)).p99Ms).toBeLessThan(50);
});

it('runs at full speed without clients, and slows down for clients that it has never seen at rest', async () => {
  const { model } = await working(Object.assign(new Model(), { requestsPerS: 0 }));
  expect((await model.run(30)).rowsPerS).toBeGreaterThan(0.99 * spareRowsPerS(model));
  model.requestsPerS = 300;
  await model.run(2);
  expect((await model.run(30)).p99Ms).toBeLessThan(50);
});

it('takes only its fair share while another node is saturated, although no request is slow', async () => {
  const { model } = await working(
    Object.assign(new Model({ latencyMs: 5_000, latencyPercent: 200 }), { requestsPerS: 700 }),
  );
  await model.run(10);
  const { p99Ms, rowsPerS } = await model.run(20);
  expect(p99Ms).toBeLessThan(100);
  expect(rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 2);
});

it('does not take the latency during a cutover for the latency at rest', async () => {
  const model = new Model();
  await model.run(30);
  await Object.assign(model, { isCuttingOver: true, networkMs: 100 }).run(8);
  expect(model.gateway.targetMs).toBe(50);
});

it('forgets the rate of an earlier job', async () => {
  const model = new Model();
  const { rate } = await model.run(5).then(() => model.worker);
  const stop = model.startWork();
  await model.run(8);
  expect(model.worker.rate).toBeGreaterThan(2 * rate);
  stop();
  await model.run(15);
  expect(model.worker.rate).toBe(rate);
});
