import { describe, expect, it } from 'vitest';
import { CopyPace, Lulls } from '../../../src/kv/migration/index.js';
import { SimClock, SimScheduler } from '../../support/clock.js';

/** A node that is at work for so much of its time as `utilization` says, and has so many requests in a tenth of a second. */
class Node {
  readonly #scheduler = new SimScheduler();
  readonly #clock = new SimClock(this.#scheduler);
  readonly #lulls = new Lulls(this.#clock);
  #busyMs = 0;
  #asked = 0;

  async idle(spanMs: number): Promise<void> {
    await this.#scheduler.runFor(spanMs);
  }

  /** How long a copy of one page waits before its freeze. `utilization`: by the time since the copy began. */
  async waitedMs(
    utilization: (atMs: number) => number,
    requests = (_atMs: number) => 1,
    timeMs = 10_000,
  ): Promise<number> {
    const clock = this.#clock;
    const beganMs = clock.monotonicMs();
    const deadlineMs = beganMs + timeMs;
    const work = { requests: () => this.#asked, busyMs: () => this.#busyMs };
    const pace = new CopyPace({ ...work, clock, maxRate: null, deadlineMs });
    const pass = (spanMs: number) => {
      this.#busyMs += spanMs * utilization(clock.monotonicMs() - beganMs);
      this.#asked += requests(clock.monotonicMs() - beganMs);
      return this.#scheduler.runFor(spanMs);
    };
    await pass(100);
    pace.restMs(1_000, beganMs, 1);
    for (let waitedMs = 0; ; ) {
      const waitMs = this.#lulls.waitMs(pace.load(), deadlineMs);
      if (waitMs === 0) return waitedMs;
      waitedMs += waitMs;
      await pass(waitMs);
    }
  }
}

const crowdedFor = (spanMs: number) => (atMs: number) => (atMs < spanMs ? 1 : 0.6);

describe('a freeze after a copy', () => {
  it('waits until the node is crowded no more, and not at all where it is merely busy', async () => {
    expect(await new Node().waitedMs(crowdedFor(2_000))).toBe(2_000);
    expect(await new Node().waitedMs(() => 0.8)).toBe(0);
  });

  it('does not wait where no client would notice the pause', async () => {
    expect(
      await new Node().waitedMs(
        () => 1,
        () => 0,
      ),
    ).toBe(0);
    const leaving = (atMs: number) => (atMs < 300 ? 1 : 0);
    expect(await new Node().waitedMs(() => 1, leaving)).toBe(300);
  });

  it('waits only once for a crowd that stays, and again after a lull', async () => {
    const node = new Node();
    expect(await node.waitedMs(() => 1)).toBe(4_000);
    expect(await node.waitedMs(() => 1)).toBe(0);
    expect(await node.waitedMs(() => 0.5)).toBe(0);
    expect(await node.waitedMs(crowdedFor(1_000))).toBe(1_000);
  });

  it('takes a crowd of the next plan for another one, and a copy without clients for no lull', async () => {
    const node = new Node();
    await node.waitedMs(() => 1);
    await node.waitedMs(
      () => 1,
      () => 0,
    );
    expect(await node.waitedMs(() => 1)).toBe(0);
    await node.idle(60_000);
    expect(await node.waitedMs(crowdedFor(1_000))).toBe(1_000);
  });

  it('leaves the copy time for its answer', async () => {
    expect(
      await new Node().waitedMs(
        () => 1,
        () => 1,
        3_000,
      ),
    ).toBe(900);
  });
});
