/** Runs a prefix watcher's merger and real feeds on scripted histories. */
import { expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/kv/api/format/byte-writer.ts';
import { UNLIMITED } from '../../../../src/kv/api/limits/allowance.ts';
import { ok } from '../../../../src/kv/api/result.ts';
import { TurnBudget } from '../../../../src/kv/api/turn-budget.ts';
import { endOfEntry } from '../../../../src/kv/api/watch/watch-cursor.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import { delay } from '../../../../src/kv/cluster/rpc/waiting.ts';
import { ChangeMerger } from '../../../../src/kv/data/watch/change-merger.ts';
import { EventQueue } from '../../../../src/kv/data/watch/event-queue.ts';
import { ShardFeeds } from '../../../../src/kv/data/watch/shard-feed.ts';
import { type NewEvent, writeEvent } from '../../../../src/kv/storage/store/format/event-codec.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const change = (name: string): NewEvent => ({ kind: 'delete', key: Buffer.from(name), revision: 1 });
const arrived = (shard: number, index: number): NewEvent => ({ kind: 'arrived', freeze: [shard, index] });
/** An entry without an event, such as a freeze. */
const SILENT = null;

/** `logs[0][0]` is the first entry of shard 1. Each change fills the queue if `slow`. */
function setup(logs: (NewEvent | null)[][], slow = false) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const seen: unknown[] = [];
  const failed = (error: unknown): void => void seen.push(error);
  const read = async (shard: number, { after }: { after: number }) => {
    await delay(clock, 1);
    const log = logs[shard - 1]!;
    const writer = new ByteWriter();
    for (const [i, event] of log.entries()) if (event !== null && i >= after) writeEvent(writer, i + 1, event);
    return ok({ events: writer.done(), through: log.length, more: false, stalenessMs: 0 });
  };
  const turnBudget = new TurnBudget(clock);
  const queue = new EventQueue(() => ' '.repeat(slow ? 100_000 : 1), turnBudget, UNLIMITED.reservation('watch'));
  const merger = new ChangeMerger(
    {
      maps: new ShardMapCache(),
      feeds: new ShardFeeds({ clock, client: { read }, failed }),
      filter: { kind: 'prefix', bytes: Buffer.alloc(0) },
      turnBudget,
      memory: UNLIMITED.reservation('watch'),
      queue,
      emit: ({ key }) => {
        seen.push(key.toString());
        queue.push({ kind: 'progress', cursor: '' });
      },
      end: failed,
      crashed: failed,
    },
    { newestShard: logs.length, positions: logs.map((_, i) => [i + 1, endOfEntry(0)]) },
  );
  const run = async () => {
    await scheduler.runFor(20);
    return { seen: seen.splice(0), cursor: merger.cursor.positions.map(([, { index }]) => index) };
  };
  return { queue, run };
}

it('does not stall on opposing moves', async () => {
  const { run } = setup([
    [change('a1'), SILENT, arrived(2, 2), change('b2')],
    [change('b1'), SILENT, arrived(1, 2), change('a2')],
  ]);
  const { seen } = await run();
  expect([seen.slice(0, 2).sort(), seen.slice(2).sort()].flat()).toEqual(['a1', 'b1', 'a2', 'b2']);
});

it('holds back a destination until the final freeze of its source, past a thawed or aborted one', async () => {
  const source = [change('a1'), SILENT];
  const { run } = setup([source, [SILENT, arrived(1, 5), change('a3')]]);
  expect(await run()).toEqual({ seen: ['a1'], cursor: [2, 1] });
  source.push(SILENT, change('a2'));
  expect(await run()).toEqual({ seen: ['a2'], cursor: [4, 1] });
  source.push(SILENT);
  expect(await run()).toEqual({ seen: ['a3'], cursor: [5, 3] });
});

it('advances the cursor while idle, but never past an event that it has not sent', async () => {
  const log: (NewEvent | null)[] = [];
  const { run, queue } = setup([log], true);
  await run();
  log.push(SILENT);
  expect(await run()).toEqual({ seen: [], cursor: [1] });
  log.push(change('a'), change('b'), SILENT);
  expect(await run()).toEqual({ seen: ['a'], cursor: [2] });
  await queue.take();
  expect(await run()).toEqual({ seen: ['b'], cursor: [4] });
});
