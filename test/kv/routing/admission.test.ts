import { describe, expect, it } from 'vitest';
import { Admission } from '../../../src/kv/routing/admission.js';

describe('of the places on a node', () => {
  /** How many requests of so many bytes get in for shards that answer nothing. */
  function fill(admission: Admission, shards: readonly number[], bytes: number): void {
    for (let i = 0; i < 1_000; i++) for (const shard of shards) admission.enter(shard, bytes);
  }

  it.each([1, 2, 7])('%i shards in trouble leave some to the others (F44)', (troubled) => {
    const admission = new Admission({ operations: 100, bytes: 1_000 }, () => 8);
    fill(admission, [...Array(troubled).keys()], 0);
    for (let i = 0; i < 5; i++) expect(admission.enter(7, 10)).toBeNull();
  });

  it.each([1, 2, 7])('%i shards in trouble leave bytes to the others (F44)', (troubled) => {
    const admission = new Admission({ operations: 100_000, bytes: 1_000 }, () => 8);
    fill(admission, [...Array(troubled).keys()], 10);
    expect(admission.enter(0, 10)).toMatch(/writes of \d+ bytes to shard s0/);
    for (let i = 0; i < 5; i++) expect(admission.enter(7, 10)).toBeNull();
    expect(admission.enter(0, 0)).toBeNull();
  });

  it('all are for the only one there is, and come back', () => {
    const admission = new Admission({ operations: 100, bytes: 1_000 }, () => 1);
    for (let i = 0; i < 100; i++) expect(admission.enter(1, 10)).toBeNull();
    expect(admission.enter(1, 10)).toBe('100 requests are under way on this node');
    admission.leave(1, 10);
    expect(admission.enter(1, 10)).toBeNull();
  });
});
