/** Runs the throttles of two nodes against one FIFO server, which Poisson requests share with background pages. */
import { expect, it } from 'vitest';
import { SimRandom } from '../../../../src/kv/chaos/support/random.js';
import { RateController } from '../../../../src/kv/cluster/throttle/rate-controller.js';
import { Throttle } from '../../../../src/kv/cluster/throttle/throttle.js';
import { SimClock, SimScheduler } from '../../../support/clock.js';

const MIN_ROWS_PER_S = 256;
const ROW_MS = 0.04;

class Model {
  readonly #scheduler = new SimScheduler();
  readonly #clock = new SimClock(this.#scheduler);
  readonly #random = new SimRandom(1);
  #busyMs = 0;
  utilization = 0;
  isCuttingOver = false;
  /** Only this node has clients. */
  readonly gateway = this.#controller();
  readonly worker = this.#controller();
  requestsPerS = 300;
  networkMs = 1;
  rowMs = ROW_MS;
  #freeAtMs = 0;
  #latencies: number[] = [];
  #rows = 0;

  constructor() {
    this.#repeat(
      () => 50,
      () => {
        this.#busyMs += 50 * this.utilization;
      },
    );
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
      const tookMs = this.#serve(rows * this.rowMs);
      if (!isStopped) this.#clock.after(tookMs, send);
    };
    for (let i = 0; i < 4; i++) void send();
    return () => {
      isStopped = true;
    };
  }

  addStalls(everyMs: number, durationMs: number): void {
    this.#repeat(
      () => this.#exponential(everyMs),
      () => this.#serve(durationMs),
    );
  }

  async run(seconds: number): Promise<{ p99Ms: number; rowsPerS: number }> {
    [this.#latencies, this.#rows] = [[], 0];
    await this.#scheduler.runFor(1_000 * seconds);
    const sorted = Float64Array.from(this.#latencies).sort();
    return { p99Ms: sorted[Math.floor(0.99 * sorted.length)]!, rowsPerS: this.#rows / seconds };
  }

  #controller(): RateController {
    const clock = this.#clock;
    const controller = new RateController({
      clock,
      settings: { minRateBytes: MIN_ROWS_PER_S * 1_024, latencyPercent: 200 },
      isCuttingOver: () => this.isCuttingOver,
      clusterMs: () => clock.wallMs(),
      busyMs: () => this.#busyMs,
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

async function working(model = new Model(), node: 'gateway' | 'worker' = 'worker') {
  const rest = await model.run(30);
  model.startWork(model[node]);
  return { model, rest };
}

/** The rows per second that would use all of the time that clients leave. */
const spareRowsPerS = ({ requestsPerS }: Model): number => (1_000 - requestsPerS) / ROW_MS;

it.each(['gateway', 'worker'] as const)(
  'uses the latency allowance without exceeding it: work on the %s',
  { tags: 'slow' },
  async (node) => {
    const { model, rest } = await working(new Model(), node);
    // The second interval would reveal a baseline that drifts.
    for (const seconds of [60, 120]) {
      const { p99Ms, rowsPerS } = await model.run(seconds);
      expect(p99Ms).toBeLessThan(2 * rest.p99Ms);
      expect(rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 3);
    }
  },
);

it.each([1_000, 10_000])(
  'keeps working on a machine that stalls about every %i ms',
  { tags: 'slow' },
  async (everyMs) => {
    const model = new Model();
    model.addStalls(everyMs, 40);
    const { rest } = await working(model);
    const { p99Ms, rowsPerS } = await model.run(120);
    expect(p99Ms).toBeLessThan(2 * rest.p99Ms);
    expect(rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 5);
  },
);

it('does not fall to the minimum because of long stalls that its baseline has missed', async () => {
  const { model } = await working();
  model.addStalls(4_000, 80);
  await model.run(30);
  expect((await model.run(90)).rowsPerS).toBeGreaterThan(4 * MIN_ROWS_PER_S);
});

it('does not raise its target for a heavier load that has ended', async () => {
  const model = new Model();
  await Object.assign(model, { requestsPerS: 950 }).run(20);
  const rest = await Object.assign(model, { requestsPerS: 300 })
    .run(2)
    .then(() => model.run(15));
  expect(model.gateway.targetMs).toBeLessThan(2.2 * rest.p99Ms);
});

it('follows a workload that becomes slower, and then faster, during the work', { tags: 'slow' }, async () => {
  const { model, rest } = await working();
  await model.run(20);
  model.networkMs = 30;
  await model.run(60);
  expect((await model.run(20)).rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 2);
  model.networkMs = 1;
  await model.run(45);
  expect((await model.run(60)).p99Ms).toBeLessThan(2 * rest.p99Ms);
});

it('runs at full speed without clients, and slows down for clients that it has never seen at rest', async () => {
  const rest = await new Model().run(30);
  const { model } = await working(Object.assign(new Model(), { requestsPerS: 0 }));
  expect((await model.run(30)).rowsPerS).toBeGreaterThan(0.99 * spareRowsPerS(model));
  model.requestsPerS = 300;
  await model.run(2);
  expect((await model.run(60)).p99Ms).toBeLessThan(2 * rest.p99Ms);
});

it('does the minimum on a node that the work saturates, despite the probes', async () => {
  const model = new Model();
  await model.run(30);
  // Only during the probes is the event loop idle.
  Object.defineProperty(model, 'utilization', { get: () => (model.worker.isProbing ? 0 : 1) });
  model.startWork();
  await model.run(10);
  expect((await model.run(60)).rowsPerS / MIN_ROWS_PER_S).toBeCloseTo(1, 1);
});

it('does not take the latency during a cutover for the latency at rest', async () => {
  const model = new Model();
  await model.run(30);
  await Object.assign(model, { isCuttingOver: true, networkMs: 100 }).run(8);
  expect(model.gateway.targetMs).toBeLessThan(20);
});

it('leaves the minimum quickly once latency is far below the target', async () => {
  const { model } = await working(Object.assign(new Model(), { networkMs: 30 }));
  await Object.assign(model, { networkMs: 100 }).run(6);
  await Object.assign(model, { networkMs: 10 }).run(15);
  expect((await model.run(3)).rowsPerS).toBeGreaterThan(4 * MIN_ROWS_PER_S);
});

it('steers by latency on a node that its clients saturate even at rest', async () => {
  const { model, rest } = await working(Object.assign(new Model(), { utilization: 1 }));
  const { p99Ms, rowsPerS } = await model.run(60);
  expect(p99Ms).toBeLessThan(2 * rest.p99Ms);
  expect(rowsPerS).toBeGreaterThan(spareRowsPerS(model) / 4);
});

it.each([
  ['as the first job', false],
  ['after a job that could go much faster', true],
])('starts within the target on a host where a row costs six times as much, %s', async (_, hadJob) => {
  const model = new Model();
  const rest = await model.run(30);
  if (hadJob) {
    const stop = model.startWork();
    await model.run(30);
    stop();
    await model.run(15);
  }
  Object.assign(model, { rowMs: 0.25 }).startWork();
  const { p99Ms, rowsPerS } = await model.run(30);
  expect(p99Ms).toBeLessThan(2 * rest.p99Ms);
  expect(rowsPerS).toBeGreaterThan(0.95 * MIN_ROWS_PER_S);
});
