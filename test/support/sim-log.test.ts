import { describe, expect, it } from 'vitest';
import { EntryKind, type LogWrite } from '../../src/raft/index.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { SimClock, SimScheduler } from './clock.ts';
import { SimDisk } from './disk.ts';
import { DurableLog } from './durable-log.ts';
import { recoverAfterPowerCut, SimLog } from './sim-log.ts';

const GROUP = 1;
const entriesOf = (from: number, to: number): LogWrite =>
  ({
    group: GROUP,
    hardState: null,
    snapshot: null,
    entries: Array.from({ length: to - from + 1 }, (_, i) => ({
      index: from + i,
      term: 2,
      kind: EntryKind.Command,
      data: Buffer.alloc(400),
    })),
  }) as unknown as LogWrite;
const birth = {
  ...entriesOf(1, 0),
  snapshot: { index: 0, term: 0, conf: { voters: [], outgoing: [], learners: [], learnersNext: [] }, engine: '' },
} as unknown as LogWrite;

describe('recoverAfterPowerCut', () => {
  it('finds acknowledged writes but not those in flight', async () => {
    const scheduler = new SimScheduler();
    const random = new SeededRandom(1);
    const disk = new SimDisk({ random });
    const durable = new DurableLog();
    const log = new SimLog({ disk, durable, clock: new SimClock(scheduler, { rate: 1 }), random, segmentBytes: 4096 });
    const lastFound = (): number =>
      recoverAfterPowerCut(disk, random)
        .get(GROUP as never)
        ?.entries.at(-1)?.index ?? 0;
    void log.append(birth);
    void log.append(entriesOf(1, 8));
    await scheduler.runFor(100);
    expect(lastFound()).toBe(8);
    void log.append(entriesOf(9, 16));
    expect(lastFound()).toBe(8);
    await scheduler.runFor(100);
    expect(lastFound()).toBe(16);
    expect(durable.missingIn(recoverAfterPowerCut(disk, random))).toBeNull();

    const [oldest] = disk.list().sort();
    disk.remove(oldest!);
    expect(durable.missingIn(recoverAfterPowerCut(disk, random))).toMatch(/was durable; now there is none/);
    // The check has no side effects.
    expect(durable.holds(GROUP as never, 16, 2)).toBe(true);
  });

  it('can be triggered by every file removal', () => {
    let removed = 0;
    const disk = new SimDisk({
      random: new SeededRandom(1),
      removed: () => {
        removed++;
        expect(disk.list()).toEqual(['b']);
      },
    });
    for (const name of ['a', 'b']) disk.create(name);
    disk.remove('a');
    expect(removed).toBe(1);
  });
});
