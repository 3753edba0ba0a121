/** Beside clients a purge takes many seconds, and each question about it costs the source as much as a linearizable read. */
import { expect, it } from 'vitest';
import { DriverWorld } from './driver-world.js';

/** How often the source was asked, and how long after the purge its end was noticed. */
async function movedWithPurgeOf(purge_ms: number): Promise<{ questions: number; late_ms: number }> {
  const world = await DriverWorld.make(2);
  world.fill([[0, 0]], 7);
  world.purge_ms = () => purge_ms;
  const asked_ms: number[] = [];
  world.fate = ({ what }) => {
    if (what === 'purged') asked_ms.push(world.scheduler.now_ms);
    return {};
  };
  world.elect();
  world.apply({ kind: 'move', slots: [[0, 0]], to: 2 });
  expect((await world.untilOver()).status).toBe('done');
  world.expectTidy();
  return { questions: asked_ms.length, late_ms: asked_ms.at(-1)! - asked_ms[0]! - purge_ms };
}

it('a long purge is asked about less than three times a second, and its end is noticed within about half of one', async () => {
  const { questions, late_ms } = await movedWithPurgeOf(20_000);
  expect(questions).toBeLessThan(60);
  expect(late_ms).toBeLessThan(520);
});

it('the end of a short purge is noticed at once', async () => {
  expect((await movedWithPurgeOf(180)).late_ms).toBeLessThan(70);
});
