import { describe, expect, it } from 'vitest';
import type { Entry, LogWrite, RecoveredGroup } from '../../src/raft/index.ts';
import { DurableLog } from './durable-log.ts';

describe('DurableLog', () => {
  const entry = (index: number, term: number) => ({ index, term, kind: 0, data: Buffer.alloc(0) }) as unknown as Entry;
  const write = (snapshot: object | null, ...entries: Entry[]) =>
    ({ group: 1, hardState: null, snapshot, entries }) as unknown as LogWrite;
  const recovered = (base: number, ...entries: Entry[]) =>
    new Map([
      [
        1,
        { hardState: { term: 3, vote: 2 }, compacted: { index: base, term: 1 }, entries } as unknown as RecoveredGroup,
      ],
    ]);
  const filled = (): DurableLog => {
    const durable = new DurableLog();
    durable.acknowledged(write({ index: 0 }, entry(1, 1), entry(2, 1), entry(3, 1)));
    durable.acknowledged(write(null, entry(3, 2)));
    return durable;
  };

  it('tracks overwritten entries and snapshots', () => {
    const durable = filled();
    const holds = [2, 3, 4].map((at) => [durable.holds(1, at, 1), durable.holds(1, at, 2)]);
    expect(holds).toEqual([
      [true, false],
      [false, true],
      [false, false],
    ]);
    durable.acknowledged(write({ index: 7 }));
    expect([durable.holds(1, 7, 3), durable.holds(1, 8, 3)]).toEqual([true, false]);
  });

  it('reports the persisted term, vote and last entry', () => {
    const durable = filled();
    durable.acknowledged({
      group: 1,
      hardState: { term: 5, vote: 3 },
      snapshot: null,
      entries: [],
    } as unknown as LogWrite);
    expect(durable.persisted().get(1)).toEqual({ term: 5, vote: 3, last: 3, lastTerm: 2 });
    durable.acknowledged(write({ index: 7, term: 4 }));
    expect(durable.persisted().get(1)).toEqual({ term: 5, vote: 3, last: 7, lastTerm: 4 });
    durable.reopened(recovered(7, entry(8, 2)));
    expect(durable.persisted().get(1)).toEqual({ term: 3, vote: 2, last: 8, lastTerm: 2 });
    durable.removed(1);
    expect(durable.persisted().size).toBe(0);
  });

  it('detects acknowledged entries missing after recovery', () => {
    expect(filled().reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 2), entry(4, 2)))).toBeNull();
    expect(filled().reopened(recovered(5))).toBeNull();
    expect(filled().reopened(recovered(0, entry(1, 1), entry(2, 1)))).toMatch(/entry 3 .* there is none/);
    expect(filled().reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 1)))).toMatch(/one of term 1/);
    expect(filled().reopened(new Map())).toMatch(/entry 3/);
    const gone = filled();
    gone.removed(1);
    expect(gone.reopened(new Map())).toBeNull();
    // A snapshot in flight during the removal does not recreate the group; a later one does.
    const late = filled();
    const inFlight = { ...write({ index: 7, term: 4 }, entry(8, 4)) };
    late.submitted(inFlight);
    late.removed(1);
    late.acknowledged(inFlight);
    expect(late.reopened(new Map())).toBeNull();
    const recreated = filled();
    recreated.removed(1);
    recreated.acknowledged(write({ index: 0 }, entry(1, 6)));
    expect(recreated.reopened(new Map())).toMatch(/entry 1 .* there is none/);
    const replaced = filled();
    replaced.submitted(write(null, entry(3, 4)));
    expect(replaced.reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 4)))).toBeNull();
    expect(replaced.reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 5)))).toMatch(/entry 3/);
    const corrupt = filled();
    corrupt.reopened(recovered(0, entry(1, 1)));
    expect(corrupt.holds(1, 3, 2)).toBe(true);
  });
});
