/** Beside clients a purge takes many seconds, and each question about it costs the source as much as a linearizable read. */
import { expect, it } from 'vitest';
import { DriverWorld } from './driver-world.js';

/** How often the source was asked, and how long after the purge its end was noticed. */
async function movedWithPurgeOf(purgeMs: number): Promise<{ questions: number; lateMs: number }> {
  const world = await DriverWorld.make(2);
  world.fill([[0, 0]], 7);
  world.purgeMs = () => purgeMs;
  const askedMs: number[] = [];
  world.fate = ({ what }) => {
    if (what === 'purged') askedMs.push(world.scheduler.nowMs);
    return {};
  };
  world.elect();
  world.apply({ kind: 'move', slots: [[0, 0]], to: 2 });
  expect((await world.untilOver()).status).toBe('done');
  world.expectTidy();
  return { questions: askedMs.length, lateMs: askedMs.at(-1)! - askedMs[0]! - purgeMs };
}

it('a long purge is asked about less than three times a second, and its end is noticed within about half of one', async () => {
  const { questions, lateMs } = await movedWithPurgeOf(20_000);
  expect(questions).toBeLessThan(60);
  expect(lateMs).toBeLessThan(520);
});

it('the end of a short purge is noticed at once', async () => {
  expect((await movedWithPurgeOf(180)).lateMs).toBeLessThan(70);
});
