import { describe, expect, it } from 'vitest';
import { AcknowledgedRevisions } from './acknowledged-revisions.ts';

describe('AcknowledgedRevisions', () => {
  it('returns the newest revision acknowledged by a time, even if responses arrive out of order', () => {
    const acknowledged = new AcknowledgedRevisions();
    acknowledged.record('k', 5, 1_000);
    acknowledged.record('k', 9, 2_000);
    acknowledged.record('k', 7, 3_000);
    acknowledged.record('other', 99, 0);
    expect([999, 1_000, 1_999, 2_000, 9_999].map((atMs) => acknowledged.newestAt('k', atMs))).toEqual([0, 5, 5, 9, 9]);
    expect(acknowledged.newestAt('nobody', 9_999)).toBe(0);
  });
});
