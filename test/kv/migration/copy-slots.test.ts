import { describe, expect, it } from 'vitest';
import { type CopyJob, type CopyResult, copySlots } from '../../../src/kv/migration/copy-slots.js';
import type { ExportCursor, ExportPage, KvStateMachine, PageRecord } from '../../../src/kv/store/index.js';
import { ShardUnavailable, type SlotRanges, type SlotResponse } from '../../../src/shardctrl/index.js';

const SLOTS: SlotRanges = [[0, 9]];

/** A source with one record per page. */
function sourceOf(pages: number): KvStateMachine {
  const exportRecords = async (
    _slots: SlotRanges,
    _since: number | null,
    at: ExportCursor | null,
  ): Promise<ExportPage> => {
    const number = at !== null && 'range' in at ? at.range : 0;
    const next = number + 1 < pages ? { range: number + 1, pass: 'keys' as const, from: Buffer.alloc(0) } : null;
    return { records: [Buffer.from([number]) as unknown as PageRecord], next };
  };
  return { exportRecords, changesAfter: () => 0, changeSequence: 0 } as unknown as KvStateMachine;
}

class Destination {
  /** Oldest first. */
  readonly inflight: { readonly answer: (answer: SlotResponse) => void; readonly fail: (error: Error) => void }[] = [];
  sent = 0;
  peak = 0;

  readonly send = (): Promise<SlotResponse> => {
    this.sent++;
    return new Promise((resolve, reject) => {
      this.inflight.push({ answer: resolve, fail: reject });
      this.peak = Math.max(this.peak, this.inflight.length);
    });
  };

  /** Responds to pages in order until the copy ends. */
  async serve<T>(copy: Promise<T>, answer: (number: number) => SlotResponse = () => ({ kind: 'ok' })): Promise<T> {
    let ended = false;
    let answered = 0;
    const over = copy.finally(() => {
      ended = true;
    });
    over.catch(() => {});
    while (!ended) {
      await new Promise((resolve) => setImmediate(resolve));
      this.inflight.shift()?.answer(answer(++answered));
    }
    return over;
  }
}

const start = (
  to: Destination,
  pages: number,
  maxInflight: number,
  install: CopyJob['install'] = null,
): Promise<CopyResult> =>
  copySlots({
    move: 7,
    slots: SLOTS,
    machine: sourceOf(pages),
    since: null,
    maxDirtyKeys: null,
    settled: async () => {},
    send: to.send,
    maxInflight: () => maxInflight,
    awaitLowLoad: async () => {},
    install,
  });

describe('copySlots', () => {
  it('sends the first page alone, then fills the window and waits for all pages', async () => {
    const to = new Destination();
    const copy = start(to, 12, 3);
    await new Promise((resolve) => setImmediate(resolve));
    expect(to.sent).toBe(1);
    expect(await to.serve(copy)).toMatchObject({ kind: 'copied', records: 12 });
    expect([to.sent, to.peak, to.inflight.length]).toEqual([12, 3, 0]);
  });

  it('stops at a rejected page and returns the rejection', async () => {
    const to = new Destination();
    const copied = await to.serve(start(to, 12, 3), (number) => ({ kind: number === 4 ? 'stale' : 'ok' }));
    expect(copied).toEqual({ kind: 'refused', answer: { kind: 'stale' } });
    expect(to.sent).toBeLessThan(9);
    expect(to.inflight).toHaveLength(0);
  });

  it('sends the install with the last page, after all others are confirmed', async () => {
    const to = new Destination();
    const atInstall: unknown[] = [];
    const send = async (page: Buffer | null): Promise<SlotResponse> => {
      atInstall.push(to.sent, to.inflight.length, page?.length);
      return { kind: 'mismatch', sums: { keys: 1, bytes: 2, digest: '', idempotencyRecords: 0 } };
    };
    expect(await to.serve(start(to, 12, 3, { isLate: () => false, send }))).toMatchObject({
      kind: 'install_sent',
      answer: { kind: 'mismatch' },
    });
    expect(atInstall).toEqual([11, 0, expect.any(Number)]);
  });

  it('does not install after a rejected page', async () => {
    const to = new Destination();
    const install = { isLate: () => false, send: () => Promise.reject(new Error('installed')) };
    const copied = await to.serve(start(to, 12, 3, install), (number) => ({ kind: number === 11 ? 'stale' : 'ok' }));
    expect(copied).toEqual({ kind: 'refused', answer: { kind: 'stale' } });
  });

  it('completes the copy without an install when it is late', async () => {
    const to = new Destination();
    const install = { isLate: () => to.sent === 11, send: () => Promise.reject(new Error('installed')) };
    expect(await to.serve(start(to, 12, 3, install))).toMatchObject({ kind: 'copied', records: 12 });
    expect(to.sent).toBe(12);
  });

  it('waits for pages in flight before rejecting', async () => {
    const to = new Destination();
    const copy = start(to, 12, 3);
    let ended = false;
    copy.catch(() => {
      ended = true;
    });
    await new Promise((resolve) => setImmediate(resolve));
    to.inflight.shift()!.answer({ kind: 'ok' });
    while (to.inflight.length < 3) await new Promise((resolve) => setImmediate(resolve));
    to.inflight.shift()!.fail(new ShardUnavailable('unreachable'));
    for (let i = 0; i < 3; i++) await new Promise((resolve) => setImmediate(resolve));
    expect(ended).toBe(false);
    for (const page of to.inflight.splice(0)) page.answer({ kind: 'ok' });
    await expect(copy).rejects.toThrow('unreachable');
  });
});
