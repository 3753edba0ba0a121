import { describe, expect, it } from 'vitest';
import { Acknowledged } from './acknowledged-revisions.js';

describe('AcknowledgedRevisions', () => {
  it('returns the newest revision acknowledged by a time, even if responses arrive out of order', () => {
    const acknowledged = new Acknowledged();
    acknowledged.note('k', 5, 1_000);
    acknowledged.note('k', 9, 2_000);
    acknowledged.note('k', 7, 3_000);
    acknowledged.note('other', 99, 0);
    expect([999, 1_000, 1_999, 2_000, 9_999].map((atMs) => acknowledged.by('k', atMs))).toEqual([0, 5, 5, 9, 9]);
    expect(acknowledged.by('nobody', 9_999)).toBe(0);
  });
});
