import { describe, expect, it } from 'vitest';
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import { MonotonicCounters } from './monotonic-counters.ts';

const begin: KvCommand = { kind: 'begin_export', move: 7, slots: [[0, 60]] };
const install: KvCommand = {
  kind: 'install',
  handoff: { freeze: [1, 1], inherited: [] },
  move: 7,
  round: 1,
  slots: [[0, 60]],
  digest: '',
  revision: 9,
  clockMs: 9,
};
const installed: KvResult = {
  kind: 'installed',
  index: 1,
  totals: { keys: 0, bytes: 0, digest: '', idempotencyRecords: 0 },
};

describe('MonotonicCounters', () => {
  it.each(['clockMs', 'revision'] as const)('detects a decrease of %s', (what) => {
    const counters = new MonotonicCounters();
    const now = { clockMs: 5, revision: 5 };
    expect(counters.applied(begin, { kind: 'ok' }, now)).toBeNull();
    expect(counters.applied(begin, { kind: 'ok' }, now)).toBeNull();
    expect(counters.applied(begin, { kind: 'ok' }, { ...now, [what]: 4 })).toBe(`${what} is 4 after 5`);
  });

  it.each(['clockMs', 'revision'] as const)('detects an Install that leaves %s behind the source', (what) => {
    const short = { clockMs: 9, revision: 9, [what]: 8 };
    const behind = `${what} is 8 after 9, which its source had reached`;
    expect(new MonotonicCounters().applied(install, installed, short)).toBe(behind);
    expect(new MonotonicCounters().applied(install, { kind: 'stale' }, short)).toBeNull();
    expect(new MonotonicCounters().applied(install, installed, { clockMs: 9, revision: 10 })).toBeNull();
  });
});
