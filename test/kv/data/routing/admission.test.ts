import { describe, expect, it } from 'vitest';
import { Admission } from '../../../../src/kv/data/routing/admission.ts';

describe('Admission', () => {
  /** Admits as many requests as possible for shards that never complete any. */
  function fill(admission: Admission, shards: readonly number[], bytes: number): void {
    for (let i = 0; i < 1_000; i++) for (const shard of shards) admission.enter('a', shard, bytes);
  }

  it("does not count one client's requests against another", () => {
    const admission = new Admission({ operations: 100, bytes: 1_000 }, () => 8);
    fill(admission, [1], 10);
    expect([admission.enter('a', 1, 10), admission.enter('b', 1, 10)]).toEqual([expect.any(String), null]);
  });

  it.each([1, 2, 7])('leaves request capacity to others if %i shards stall', (stalled) => {
    const admission = new Admission({ operations: 100, bytes: 1_000 }, () => 8);
    fill(admission, [...Array(stalled).keys()], 0);
    for (let i = 0; i < 5; i++) expect(admission.enter('a', 7, 10)).toBeNull();
  });

  it.each([1, 2, 7])('leaves byte capacity to others if %i shards stall', (stalled) => {
    const admission = new Admission({ operations: 100_000, bytes: 1_000 }, () => 8);
    fill(admission, [...Array(stalled).keys()], 10);
    expect(admission.enter('a', 0, 10)).toMatch(/writes of \d+ bytes to shard s0/);
    for (let i = 0; i < 5; i++) expect(admission.enter('a', 7, 10)).toBeNull();
    expect(admission.enter('a', 0, 0)).toBeNull();
  });

  it('gives a single shard the whole capacity', () => {
    const admission = new Admission({ operations: 100, bytes: 1_000 }, () => 1);
    for (let i = 0; i < 100; i++) expect(admission.enter('a', 1, 10)).toBeNull();
    expect(admission.enter('a', 1, 10)).toBe('100 requests are in flight on this node');
    admission.leave('a', 1, 10);
    expect(admission.enter('a', 1, 10)).toBeNull();
  });

  it('enforces the byte limit with a single shard', () => {
    const admission = new Admission({ operations: 100, bytes: 1_000 }, () => 1);
    expect(admission.enter('a', 1, 1_000)).toBeNull();
    expect(admission.enter('a', 1, 1)).toBe('writes of 1000 bytes are in flight on this node');
    expect(admission.enter('a', 1, 0)).toBeNull();
    admission.leave('a', 1, 1_000);
    expect(admission.enter('a', 1, 1)).toBeNull();
  });
});
