/** How the driver responds to writers, against a source that reports a scripted backlog. */
import { expect, it, vi } from 'vitest';
import type { CopyRequest, CopyResponse } from '../../../src/shardctrl/index.js';
import { type DriverOptions, LeaderScope } from '../../../src/shardctrl/leader-scope.js';
import { BatchContext } from '../../../src/shardctrl/migration/batch-context.js';
import { BatchCopy } from '../../../src/shardctrl/migration/batch-copy.js';
import { CutoverLock } from '../../../src/shardctrl/migration/cutover-lock.js';
import { MemoryController } from '../support/memory-controller.js';

/** Each call takes a second and copies 1,000 records. Returns each call's write delay, or that it was throttled. */
async function callsFor(scanBacklog: number[], catchUpBacklog: number[]): Promise<unknown[]> {
  const memory = await MemoryController.cluster(3, 2);
  memory.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
  memory.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[0, 9]] });
  const calls: unknown[] = [];
  const copy = async ({ since, throttled, writeDelayMs: delayMs }: CopyRequest): Promise<CopyResponse> => {
    calls.push(throttled ? 'throttled' : delayMs);
    const left = (since === null ? scanBacklog : catchUpBacklog).shift()!;
    const scan = { cursor: scanBacklog.length > 0 ? 'EA==' : null, keys: 1_000, bytes: 1, totalBytes: 10 };
    return { kind: 'copied', records: 1_000, bytes: 1, changeCursor: { issuer: 'n1', sequence: 0 }, left, scan };
  };
  const scope = new LeaderScope({
    clock: { monotonicMs: () => 1_000 * calls.length },
    shards: { copy, slotStats: async () => [] },
    controller: { state: () => memory.machine, onChange: () => () => {} },
    event: () => {},
  } as unknown as DriverOptions);
  vi.spyOn(scope, 'propose').mockResolvedValue({ kind: 'ok' });
  const context = new BatchContext(scope, memory.machine.batches()[0]!, () => {});
  expect(await new BatchCopy(context, new CutoverLock()).prepareCutover(null, 50)).toMatchObject({ kind: 'copied' });
  return calls;
}

it('leaves writers alone for as long as the copy gains on them', async () => {
  const backlog = Array.from({ length: 20 }, (_, i) => 600 * (19 - i));
  expect(await callsFor([6_000, 12_000], backlog)).toEqual(Array(22).fill('throttled'));
});

it('slows writers only while dirty keys are ahead of the bulk copy', async () => {
  const backlog = [20_000, 30_000, 35_000, 36_000, 37_000, 38_000, 39_000];
  expect(await callsFor(backlog, [0])).toEqual(['throttled', 0, 4, 16, 4, 0, 'throttled', 'throttled']);
});

it('slows writers more after each futile pass, and finally attempts the cutover', async () => {
  expect(await callsFor([1_000], Array(20).fill(1_000))).toEqual([
    'throttled',
    'throttled',
    0,
    4,
    16,
    64,
    128,
    256,
    256,
    256,
    256,
  ]);
});
