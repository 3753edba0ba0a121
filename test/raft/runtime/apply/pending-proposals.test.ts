/** Tests how committed entries complete waiting proposals. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { index, term } from '../../../../src/raft/core/index.ts';
import { PendingProposals } from '../../../../src/raft/runtime/apply/pending-proposals.ts';

/** Creates waiters and records their outcomes. */
class Waiters {
  readonly outcomes = new Map<number, string[]>();
  #next = 0;

  make() {
    const name = this.#next++;
    const seen: string[] = [];
    this.outcomes.set(name, seen);
    return {
      applied: (result: unknown) => seen.push(`applied ${String(result)}`),
      rejected: (reason: string) => seen.push(reason),
      unknown: () => seen.push('unknown'),
    };
  }

  get answers(): string[] {
    return [...this.outcomes.values()].map((seen) => seen.join(', '));
  }
}

describe('PendingProposals', () => {
  it('completes a proposal with the entry at its index', () => {
    const waiters = new Waiters();
    const pending = new PendingProposals();
    for (let at = 5; at < 8; at++) pending.add(index(at), term(2), waiters.make());
    for (let at = 3; at < 8; at++) pending.committed(index(at), term(2), `r${at}`);
    expect(waiters.answers).toEqual(['applied r5', 'applied r6', 'applied r7']);
    expect(pending.size).toBe(0);
  });

  it('supersedes proposals once a later term commits', () => {
    const waiters = new Waiters();
    const pending = new PendingProposals();
    for (let at = 5; at < 8; at++) pending.add(index(at), term(2), waiters.make());
    pending.committed(index(5), term(2), 'mine');
    pending.committed(index(6), term(3), "another's");
    expect(waiters.answers).toEqual(['applied mine', 'superseded', 'superseded']);
    expect(pending.size).toBe(0);
  });

  it('distinguishes proposals of different terms at the same index', () => {
    const waiters = new Waiters();
    const pending = new PendingProposals();
    for (let at = 5; at < 8; at++) pending.add(index(at), term(2), waiters.make());
    pending.add(index(6), term(4), waiters.make());
    pending.committed(index(5), term(4), null);
    pending.committed(index(6), term(4), 'new');
    expect(waiters.answers).toEqual(['superseded', 'superseded', 'superseded', 'applied new']);
  });

  it('reports an unknown outcome for proposals skipped by a snapshot', () => {
    const waiters = new Waiters();
    const pending = new PendingProposals();
    for (let at = 5; at < 8; at++) pending.add(index(at), term(2), waiters.make());
    pending.skippedTo(index(6));
    pending.committed(index(7), term(2), 'r7');
    expect(waiters.answers).toEqual(['unknown', 'unknown', 'applied r7']);
  });

  it('completes each proposal exactly once', { tags: 'slow' }, async () => {
    const step = fc.oneof(
      {
        weight: 5,
        arbitrary: fc.record({ kind: fc.constant('propose' as const), count: fc.integer({ min: 1, max: 40 }) }),
      },
      {
        weight: 5,
        arbitrary: fc.record({ kind: fc.constant('commit' as const), count: fc.integer({ min: 1, max: 40 }) }),
      },
      {
        weight: 1,
        arbitrary: fc.record({ kind: fc.constant('depose' as const), count: fc.integer({ min: 0, max: 5 }) }),
      },
    );
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 100, size: 'max' }), (steps) => {
        const waiters = new Waiters();
        const pending = new PendingProposals();
        /** The term of each log entry. */
        const log: number[] = [0];
        const mine: { name: number; index: number; term: number }[] = [];
        let [commit, now] = [0, 1];
        for (const { kind, count } of steps) {
          for (let i = 0; i < count && kind === 'propose'; i++) {
            log.push(now);
            mine.push({ name: waiters.outcomes.size, index: log.length - 1, term: now });
            pending.add(index(log.length - 1), term(now), waiters.make());
          }
          for (let i = 0; i < count && kind === 'commit' && commit < log.length - 1; i++) {
            commit++;
            pending.committed(index(commit), term(log[commit]!), commit);
          }
          if (kind === 'depose') {
            // Another leader overwrites some uncommitted entries.
            log.length = Math.max(commit + 1, log.length - count);
            log.push(now + 1);
            now += 2;
          }
        }
        for (commit++; commit < log.length; commit++) pending.committed(index(commit), term(log[commit]!), commit);
        const highest = Math.max(...log);
        for (const { name, index: at, term: proposed } of mine) {
          const seen = waiters.outcomes.get(name)!;
          if (log[at] === proposed) assert.deepEqual(seen, [`applied ${at}`]);
          else if (proposed < highest) assert.deepEqual(seen, ['superseded']);
        }
      }),
      { numRuns: 300 },
    );
  });
});
