import { describe, expect, it } from 'vitest';
import { CopyPace, Lulls } from '../../../src/kv/migration/index.js';
import { SimClock, SimScheduler } from '../../sim/fakes/clock.js';

/** A node that is at work for so much of its time as `utilization` says, and has so many requests in a tenth of a second. */
class Node {
  readonly #scheduler = new SimScheduler();
  readonly #clock = new SimClock(this.#scheduler);
  readonly #lulls = new Lulls(this.#clock);
  #busy_ms = 0;
  #asked = 0;

  async idle(span_ms: number): Promise<void> {
    await this.#scheduler.runFor(span_ms);
  }

  /** How long a copy of one page waits before its freeze. `utilization`: by the time since the copy began. */
  async waited_ms(
    utilization: (at_ms: number) => number,
    requests = (_at_ms: number) => 1,
    time_ms = 10_000,
  ): Promise<number> {
    const clock = this.#clock;
    const began_ms = clock.monotonic_ms();
    const deadline_ms = began_ms + time_ms;
    const work = { requests: () => this.#asked, busy_ms: () => this.#busy_ms };
    const pace = new CopyPace({ ...work, clock, maxRate: null, deadline_ms });
    const pass = (span_ms: number) => {
      this.#busy_ms += span_ms * utilization(clock.monotonic_ms() - began_ms);
      this.#asked += requests(clock.monotonic_ms() - began_ms);
      return this.#scheduler.runFor(span_ms);
    };
    await pass(100);
    pace.rest_ms(1_000, began_ms, 1);
    for (let waited_ms = 0; ; ) {
      const wait_ms = this.#lulls.wait_ms(pace.load(), deadline_ms);
      if (wait_ms === 0) return waited_ms;
      waited_ms += wait_ms;
      await pass(wait_ms);
    }
  }
}

const crowdedFor = (span_ms: number) => (at_ms: number) => (at_ms < span_ms ? 1 : 0.6);

describe('a freeze after a copy', () => {
  it('waits until the node is crowded no more, and not at all where it is merely busy', async () => {
    expect(await new Node().waited_ms(crowdedFor(2_000))).toBe(2_000);
    expect(await new Node().waited_ms(() => 0.8)).toBe(0);
  });

  it('does not wait where no client would notice the pause', async () => {
    expect(
      await new Node().waited_ms(
        () => 1,
        () => 0,
      ),
    ).toBe(0);
    const leaving = (at_ms: number) => (at_ms < 300 ? 1 : 0);
    expect(await new Node().waited_ms(() => 1, leaving)).toBe(300);
  });

  it('waits only once for a crowd that stays, and again after a lull', async () => {
    const node = new Node();
    expect(await node.waited_ms(() => 1)).toBe(4_000);
    expect(await node.waited_ms(() => 1)).toBe(0);
    expect(await node.waited_ms(() => 0.5)).toBe(0);
    expect(await node.waited_ms(crowdedFor(1_000))).toBe(1_000);
  });

  it('takes a crowd of the next plan for another one, and a copy without clients for no lull', async () => {
    const node = new Node();
    await node.waited_ms(() => 1);
    await node.waited_ms(
      () => 1,
      () => 0,
    );
    expect(await node.waited_ms(() => 1)).toBe(0);
    await node.idle(60_000);
    expect(await node.waited_ms(crowdedFor(1_000))).toBe(1_000);
  });

  it('leaves the copy time for its answer', async () => {
    expect(
      await new Node().waited_ms(
        () => 1,
        () => 1,
        3_000,
      ),
    ).toBe(900);
  });
});
