import { describe, expect, it } from 'vitest';
import { MigrationThrottle } from '../../../src/kv/migration/throttle.js';
import type { Replica } from '../../../src/raft/index.js';
import { SimClock, SimScheduler } from '../../support/clock.js';

/** A node with scripted load. */
class Node {
  readonly #scheduler = new SimScheduler();
  readonly #clock = new SimClock(this.#scheduler);
  readonly #throttle = new MigrationThrottle(
    this.#clock,
    { groups: () => [], get: () => undefined },
    { requests: () => this.#requests, busyMs: () => this.#busyMs },
  );
  #busyMs = 0;
  #requests = 0;

  async idle(spanMs: number): Promise<void> {
    await this.#scheduler.runFor(spanMs);
  }

  /** How long a one-page copy postpones its cutover. The callbacks receive the time since the copy started. */
  async waitedMs(
    utilization: (atMs: number) => number,
    requests = (_atMs: number) => 1,
    timeMs = 10_000,
  ): Promise<number> {
    const clock = this.#clock;
    const startedMs = clock.monotonicMs();
    const deadlineMs = startedMs + timeMs;
    const pacer = this.#throttle.createPacer(null, deadlineMs);
    const advance = (spanMs: number) => {
      this.#busyMs += spanMs * utilization(clock.monotonicMs() - startedMs);
      this.#requests += requests(clock.monotonicMs() - startedMs);
      return this.#scheduler.runFor(spanMs);
    };
    await advance(100);
    pacer.delayAfterPage(1_000, startedMs, 1);
    await this.#throttle.awaitLowLoad(pacer, advance);
    return clock.monotonicMs() - startedMs - 100;
  }
}

const always = (value: number) => () => value;
const saturatedFor = (spanMs: number) => (atMs: number) => (atMs < spanMs ? 1 : 0.6);

describe('awaitLowLoad', () => {
  it('waits for saturation to end, but not under ordinary load', async () => {
    expect(await new Node().waitedMs(saturatedFor(2_000))).toBe(2_000);
    expect(await new Node().waitedMs(() => 0.8)).toBe(0);
  });

  it('does not wait without clients', async () => {
    expect(await new Node().waitedMs(always(1), always(0))).toBe(0);
    const leaving = (atMs: number) => (atMs < 300 ? 1 : 0);
    expect(await new Node().waitedMs(always(1), leaving)).toBe(300);
  });

  it('waits once per period of saturation', async () => {
    const node = new Node();
    expect(await node.waitedMs(always(1))).toBe(4_000);
    expect(await node.waitedMs(always(1))).toBe(0);
    expect(await node.waitedMs(() => 0.5)).toBe(0);
    expect(await node.waitedMs(saturatedFor(1_000))).toBe(1_000);
  });

  it('forgets saturation over time, but not because clients are absent', async () => {
    const node = new Node();
    await node.waitedMs(always(1));
    await node.waitedMs(always(1), always(0));
    expect(await node.waitedMs(always(1))).toBe(0);
    await node.idle(60_000);
    expect(await node.waitedMs(saturatedFor(1_000))).toBe(1_000);
  });

  it('leaves time to respond before the deadline', async () => {
    expect(await new Node().waitedMs(always(1), always(1), 3_000)).toBe(900);
  });
});

it.each([
  [0, 0],
  [30, 30],
  [5_000, 100],
])('yields to a freeze of %i ms for %i ms', async (frozenMs, expectedMs) => {
  const scheduler = new SimScheduler();
  const startedMs = scheduler.nowMs;
  const elapsedMs = () => scheduler.nowMs - startedMs;
  const replica = { damage: null, machine: { countIn: () => Number(elapsedMs() < frozenMs) } } as unknown as Replica;
  const host = { groups: () => [1], get: () => replica };
  const throttle = new MigrationThrottle(new SimClock(scheduler), host, { requests: always(0), busyMs: always(0) });
  const waitedMs = throttle.yieldToCutovers().then(elapsedMs);
  await scheduler.runFor(1_000);
  expect(await waitedMs).toBe(expectedMs);
});
