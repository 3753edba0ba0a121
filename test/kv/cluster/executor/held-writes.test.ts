import { beforeEach, expect, it } from 'vitest';
import { type HeldWrite, HeldWrites } from '../../../../src/kv/cluster/executor/held-writes.ts';
import { lockKey } from '../../../../src/kv/storage/store/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const [a, b] = [lockKey(Buffer.from('a')), lockKey(Buffer.from('b'))];

let scheduler: SimScheduler;
let clock: SimClock;
let held: HeldWrites;
/** The name of each write that has passed, with the time, or with `stale` if it must be dropped. */
let passed: string[];

beforeEach(() => {
  scheduler = new SimScheduler();
  clock = new SimClock(scheduler);
  held = new HeldWrites(clock);
  passed = [];
});

const brake = (intervalMs = 100) => held.setBrake(7, 1, [[a.slot, a.slot]], intervalMs);

function pass(name: string, write: Partial<HeldWrite> = {}): void {
  held.pass({ kind: 'write', shard: 1, keys: [a], ...write }, (isFresh) => {
    passed.push(`${name} ${isFresh ? scheduler.nowMs : 'stale'}`);
  });
}

it('brakes only the moving slots of their source, until the brake expires', async () => {
  brake();
  pass('part', { kind: 'part' });
  pass('other slot', { keys: [b] });
  pass('other shard', { shard: 2 });
  pass('arrival', { kind: 'transaction' });
  await scheduler.runFor(3_001);
  pass('later');
  expect(passed).toEqual(['other slot 0', 'other shard 0', 'arrival 0', 'part 100', 'later 3001']);
  expect([held.isIdle, held.delayed]).toEqual([true, 0]);
});

it('releases braked writes together and in order, also if the brake is renewed', async () => {
  for (const name of ['a', 'b', 'c']) {
    brake();
    pass(name);
    await scheduler.runFor(60);
  }
  await scheduler.runFor(60);
  expect(passed).toEqual(['a 100', 'b 100', 'c 220']);
});

it('releases writes when too many wait and when the brake ends', () => {
  brake();
  for (let i = 0; i < 9_000; i++) pass('');
  expect(passed).toHaveLength(8_192);
  brake(0);
  expect(passed).toHaveLength(9_000);
});

it('delays a transaction for a barrier only where it arrives, and not for later barriers', async () => {
  held.setBarrier('first', 'transactions', () => true, 50, 0);
  for (const kind of ['transaction', 'part', 'write'] as const) pass(kind, { kind });
  held.setBarrier('second', 'writes', () => true, 500, 0);
  await scheduler.runFor(60);
  expect(passed).toEqual(['part 0', 'write 0', 'transaction 50']);
});

it('lets only the write of the oldest reservation pass', async () => {
  expect(await held.reserve('first', [a], 100)).toBe(false);
  const second = held.reserve('second', [a, b], 100);
  pass('other');
  pass('own', { idempotencyKey: 'first' });
  held.release('first');
  expect(await second).toBe(true);
  await scheduler.runFor(101);
  expect(passed).toEqual(['own 0', 'other 100']);
});

it('reports a write that was held across a host suspend', async () => {
  brake();
  pass('a');
  clock.jumpWall(120_000);
  await scheduler.runFor(101);
  expect(passed).toEqual(['a stale']);
});
