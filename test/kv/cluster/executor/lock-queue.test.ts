import { beforeEach, expect, it } from 'vitest';
import { LOCK_WAIT_MS, LockQueue } from '../../../../src/kv/cluster/executor/lock-queue.ts';
import { lockKey, lockRange } from '../../../../src/kv/storage/store/index.ts';
import { TxnTable } from '../../../../src/kv/storage/store/state/txn-table.ts';
import { ALL_SLOTS } from '../../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

let scheduler: SimScheduler;
let clock: SimClock;
let queue: LockQueue;
/** The start times of the requests that proceeded, negated for those that gave up. */
let events: number[];

beforeEach(() => {
  scheduler = new SimScheduler();
  clock = new SimClock(scheduler);
  queue = new LockQueue(clock, new TxnTable());
  events = [];
});

/** Returns a function that ends the request's proposal without leaving locks. */
function enter(startedMs: number, names: Iterable<string>, traits = {}): () => void {
  const keys = [...names].map((name) => lockKey(Buffer.from(name)));
  const request = {
    keys,
    startedMs,
    takesLocks: true,
    ...traits,
    proceed: () => events.push(startedMs),
    giveUp: () => events.push(-startedMs),
  };
  queue.enter(request, true);
  return () => queue.settled(request);
}

it('serves the oldest request first, and keeps its free keys from younger ones', async () => {
  const end = enter(9, 'a');
  enter(3, 'a');
  enter(1, 'ab');
  enter(2, 'b');
  enter(4, 'c');
  end();
  await scheduler.runFor(LOCK_WAIT_MS + 1);
  expect(events).toEqual([9, 4, 1, -3, -2]);
});

it('drains the locks of slots, and lets writes without locks pass', async () => {
  const end = enter(1, 'a');
  const drained = queue.withoutLocks(ALL_SLOTS, async () => events.push(0));
  enter(2, 'b');
  enter(3, 'c', { takesLocks: false });
  end();
  await drained;
  expect(events).toEqual([1, 3, 0, 2]);
});

const ranges = (start: string, end: string) => ({
  ranges: [lockRange({ start: Buffer.from(start), end: Buffer.from(end) })],
});

it('lets ranges overlap each other, but no key', () => {
  const ends = [enter(1, '', ranges('a', 'c')), enter(2, '', ranges('b', 'd'))];
  enter(3, 'b');
  enter(4, 'd');
  expect(events).toEqual([1, 2, 4]);
  for (const end of ends) end();
  enter(5, '', ranges('d', 'e'));
  expect(events).toEqual([1, 2, 4, 3]);
});

it('keeps a waiting range from younger keys, and a waiting key from younger ranges', () => {
  const end = enter(1, 'a');
  const endRange = enter(2, '', ranges('a', 'c'));
  enter(3, 'b');
  enter(4, '', ranges('b', 'd'));
  end();
  expect(events).toEqual([1, 2]);
  endRange();
  expect(events).toEqual([1, 2, 3]);
});

it('drains range locks before a cutover, and grants none during it', async () => {
  const end = enter(1, '', ranges('a', 'c'));
  const drained = queue.withoutLocks([[7, 7]], async () => events.push(0));
  enter(2, '', ranges('x', 'y'));
  enter(3, '', ranges('{a}1', '{a}2'));
  end();
  await drained;
  expect(events).toEqual([1, 3, 0, 2]);
});

it('does not let a request be settled twice', () => {
  const end = enter(1, 'a');
  end();
  expect(end).toThrow('invariant');
});

it('evicts the youngest request when full', () => {
  const keys = Array.from({ length: 100 }, (_, i) => `k${i}`);
  for (let startedMs = 42; startedMs > 0; startedMs--) enter(startedMs, keys);
  expect(events).toEqual([42, -41]);
});

it('has separate room for wide requests, enough for two of 2,000 keys', () => {
  const keys = (length: number) => Array.from({ length }, (_, i) => `k${i}`);
  for (const startedMs of [1, 2, 3, 4]) enter(startedMs, keys(2_000));
  for (let startedMs = 5; startedMs <= 45; startedMs++) enter(startedMs, keys(100));
  expect(events).toEqual([1, -4, -45]);
});

it('limits the proposals in flight that return values', () => {
  const [end] = Array.from({ length: 40 }, (_, i) => enter(i, 'a', { takesLocks: false, readsValues: true }));
  expect(events).toHaveLength(32);
  end!();
  expect(events).toHaveLength(33);
});

it('drops a request that waited through a host suspend', () => {
  const end = enter(1, 'a');
  enter(2, 'a');
  clock.jumpWall(3_600_000);
  end();
  expect([events, queue.isIdle]).toEqual([[1, -2], true]);
});
