/** How the driver responds to writers, against a source with a modeled backlog. */
import { expect, it, vi } from 'vitest';
import type { CopyRequest, CopyResponse } from '../../../src/shardctrl/index.ts';
import { type DriverOptions, LeaderScope } from '../../../src/shardctrl/leader-scope.ts';
import { BatchContext } from '../../../src/shardctrl/migration/batch-context.ts';
import { BatchCopy } from '../../../src/shardctrl/migration/batch-copy.ts';
import { CutoverLock } from '../../../src/shardctrl/migration/cutover-lock.ts';
import { MemoryController } from '../support/memory-controller.ts';

interface Source {
  /** Records per second: what the throttle allows, and what the nodes can copy. */
  readonly allowed: number;
  readonly capacity: number;
  readonly keys: number;
  /** Keys that writers change per second. */
  readonly dirtied: (writeDelayMs: number) => number;
  /** Every tenth call copies nothing, unless it has a minimum rate. */
  readonly probes?: boolean;
}

/** Each call takes a second, or less if it ends the catch-up. Returns each call's rate and write delay. */
async function callsFor({ allowed, capacity, keys, dirtied, probes }: Source) {
  const memory = await MemoryController.cluster(3, 2);
  memory.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
  memory.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[0, 9]] });
  const calls: { rate: number; delayMs: number }[] = [];
  let [nowMs, scanned, left] = [0, 0, 0];
  const copy = async ({ since, throttled, minRowsPerS = 0, writeDelayMs }: CopyRequest): Promise<CopyResponse> => {
    const paced = Math.max(probes && calls.length % 10 === 9 ? 1 : allowed, minRowsPerS);
    const rate = Math.min(capacity, throttled ? paced : capacity);
    if (throttled) calls.push({ rate, delayMs: writeDelayMs });
    const records = Math.min(rate, since === null ? keys - scanned : left);
    nowMs += (1_000 * records) / rate;
    left += Math.floor((dirtied(writeDelayMs) * records) / rate) - (since === null ? 0 : records);
    if (since === null) scanned += records;
    const scan = { cursor: scanned < keys ? 'EA==' : null, keys: records, bytes: records, totalBytes: keys };
    return {
      kind: 'copied',
      records,
      bytes: records,
      changeCursor: { issuer: 'n1', sequence: 0 },
      left,
      leftBytes: left,
      scan,
    };
  };
  const scope = new LeaderScope({
    clock: { monotonicMs: () => nowMs },
    shards: { copy, slotStats: async () => [] },
    controller: { state: () => memory.machine, onChange: () => () => {} },
    event: () => {},
  } as unknown as DriverOptions);
  vi.spyOn(scope, 'propose').mockResolvedValue({ kind: 'ok' });
  const context = new BatchContext(scope, memory.machine.batches()[0]!, () => {});
  expect(await new BatchCopy(context, new CutoverLock()).prepareCutover(null, 50)).toMatchObject({ kind: 'copied' });
  const highest = (field: 'rate' | 'delayMs'): number => Math.max(...calls.map((call) => call[field]));
  return { rate: highest('rate'), delayMs: highest('delayMs'), left, nowMs };
}

const SOURCE = { allowed: 250, capacity: 20_000, keys: 30_000 };

it('keeps to the throttle for as long as the copy gains on the writers', async () => {
  expect(await callsFor({ ...SOURCE, dirtied: () => 50 })).toMatchObject({ rate: 250, delayMs: 0 });
});

it('does not take a probe of the throttle for a reason to copy at full speed', async () => {
  expect(await callsFor({ ...SOURCE, dirtied: () => 50, probes: true })).toMatchObject({ rate: 250, delayMs: 0 });
});

it.each([200, 2_000])('goes only as fast as it must to outrun %i changes per second', async (changes) => {
  const { rate, delayMs, left } = await callsFor({ ...SOURCE, dirtied: () => changes, probes: true });
  expect(rate).toBeLessThanOrEqual(3.1 * changes);
  expect([delayMs, left < 256]).toEqual([0, true]);
});

it('does not spend time on a scan that writers undo', async () => {
  // At the throttle's rate, the scan alone would take 40 s.
  expect((await callsFor({ ...SOURCE, keys: 10_000, dirtied: () => 300 })).nowMs).toBeLessThan(35_000);
});

it.each([30_000, 300_000])('slows writers that no rate can outrun while it copies %i keys', async (keys) => {
  const dirtied = (delayMs: number): number => 8_000 / (1 + delayMs / 4);
  const { delayMs, left } = await callsFor({ ...SOURCE, keys, capacity: 5_000, dirtied });
  expect(delayMs).toBeGreaterThan(0);
  expect(left).toBeLessThan(256);
});

it('slows writers more after each futile pass, and finally attempts the cutover', async () => {
  const source = { allowed: 1_000, capacity: 1_000, keys: 1_000, dirtied: () => 1_000 };
  expect(await callsFor(source)).toMatchObject({ rate: 1_000, delayMs: 256, left: 1_000 });
});
