import { describe, expect, it } from 'vitest';
import { delay } from '../../../../src/kv/cluster/rpc/waiting.ts';
import { PageStream } from '../../../../src/kv/reshard/migration/page-stream.ts';
import { decodeCommand } from '../../../../src/kv/storage/store/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { ShardUnavailable, type SlotResponse } from '../../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const INSTALL = Buffer.from('install');
const SMALL_RECORDS = Array.from({ length: 256 }, () => Buffer.alloc(100));

/** Streams 12 pages and an install to a destination that responds after `commitMs`. */
async function copy({
  page = SMALL_RECORDS as Uint8Array[],
  commitMs = 5,
  response = (_number: number): SlotResponse => ({ kind: 'ok' }),
}) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const sent: { commands: readonly Buffer[]; inflight: number }[] = [];
  let inflight = 0;
  const send = async (commands: readonly Buffer[]) => {
    const number = sent.push({ commands, inflight: ++inflight });
    await delay(clock, commitMs + number / 10);
    inflight--;
    return response(number);
  };
  const stream = new PageStream({ clock, move: 7, slots: [[0, 9]], send });
  const run = async () => {
    for (let i = 0; i < 11; i++) await stream.write(page);
    return stream.endWith(page, INSTALL);
  };
  const ended = run().catch((error: unknown) => ({ error, inflight }));
  await scheduler.runFor(1_000);
  const pages = sent.map(({ commands }) => decodeCommand(commands[0]!));
  const compressed = pages.filter((decoded) => 'command' in decoded && 'compress' in decoded.command);
  return { result: await ended, sent, compressed };
}

describe('PageStream', () => {
  it.each([
    ['records', SMALL_RECORDS, 4],
    ['bytes', [Buffer.alloc(128 * 1024)], 8],
  ])('limits the %s in flight', async (_, page, pages) => {
    const { sent } = await copy({ page });
    expect(Math.max(...sent.map(({ inflight }) => inflight))).toBe(pages);
  });

  it('sends the install with the last page, after all others are confirmed', async () => {
    const { sent } = await copy({});
    expect(sent.slice(11)).toEqual([{ commands: [expect.any(Buffer), INSTALL], inflight: 1 }]);
  });

  it('does not install after a rejected page', async () => {
    const { result, sent } = await copy({ response: (number) => ({ kind: number === 11 ? 'stale' : 'ok' }) });
    expect([result, sent.length]).toEqual([{ kind: 'stale' }, 11]);
  });

  it('waits for pages in flight before rejecting', async () => {
    const error = new ShardUnavailable('unreachable');
    const response = () => {
      throw error;
    };
    expect((await copy({ response })).result).toEqual({ error, inflight: 0 });
  });

  it('compresses once the path has proved slow', { tags: 'slow' }, async () => {
    const { compressed, sent } = await copy({ commitMs: 40 });
    expect(compressed).toHaveLength(8);
    expect(compressed[0]).toMatchObject({ command: { records: SMALL_RECORDS } });
    expect(sent.at(-1)!.commands[0]!.length).toBeLessThan(1_000);
  });

  it.each([
    ['on a fast path', {}, 0],
    ['a page that would stall the event loop', { commitMs: 40, page: [Buffer.alloc(300_000)] }, 0],
    ['after a page that did not shrink', { commitMs: 40, page: [new SeededRandom(1).bytes(200_000)] }, 1],
  ])('does not compress %s', async (_, options, pages) => {
    expect((await copy(options)).compressed.length).toBe(pages);
  });
});
