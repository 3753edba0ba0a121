/** Tests `LogView` and `Inflights` against simple array models. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type Entry, EntryKind, index, term } from '../../../../src/raft/core/index.ts';
import { entryBytes, LogView } from '../../../../src/raft/core/log/log-view.ts';
import { Inflights } from '../../../../src/raft/core/replication/inflights.ts';

const RUNS = { seed: 13, numRuns: 300 };

const entry = (i: number, t: number, size: number): Entry => ({
  term: term(t),
  index: index(i),
  kind: i % 5 === 0 ? EntryKind.ConfChange : EntryKind.Command,
  data: new Uint8Array(size),
});

const empty = (): LogView => new LogView({ index: index(0), term: term(0) }, [], index(0), index(0));

type Op = readonly ['append' | 'truncate' | 'commit' | 'write' | 'apply' | 'compact', number];
const op: fc.Arbitrary<Op> = fc.tuple(
  fc.constantFrom('append', 'append', 'truncate', 'commit', 'write', 'apply', 'compact'),
  fc.nat(9),
);

/** The same log as an array that is never compacted. */
class Model {
  all: Entry[] = [];
  base = 0;
  commit = 0;
  stable = 0;
  applied = 0;
}

function perform(log: LogView, model: Model, [name, n]: Op): void {
  switch (name) {
    case 'append': {
      const t = Math.max(1, (model.all.at(-1)?.term ?? 1) + (n === 0 ? 1 : 0));
      const next = entry(model.all.length + 1, t, n);
      model.all.push(next);
      log.append(next);
      return;
    }
    case 'truncate': {
      const from = model.all.length - n;
      if (from <= model.commit) return;
      model.all.length = from - 1;
      model.stable = Math.min(model.stable, from - 1);
      log.truncateFrom(from);
      return;
    }
    case 'commit':
      model.commit = Math.max(model.commit, Math.min(model.all.length, model.commit + n));
      log.commitTo(model.commit);
      return;
    case 'write':
      expect(log.takeEntriesToWrite()).toEqual(model.all.slice(model.stable));
      model.stable = model.all.length;
      log.stableTo(model.stable);
      return;
    case 'apply':
      expect(log.takeEntriesToApply()).toEqual(model.all.slice(model.applied, Math.min(model.commit, model.stable)));
      model.applied = Math.max(model.applied, Math.min(model.commit, model.stable));
      log.appliedTo(model.applied);
      return;
    case 'compact':
      model.base = Math.max(model.base, model.applied - n);
      log.compact(model.base);
      return;
  }
}

function compare(log: LogView, model: Model): void {
  const live = model.all.slice(model.base);
  const size = (entries: readonly Entry[]): number => entries.reduce((sum, e) => sum + entryBytes(e), 0);
  expect([log.first, log.last, log.commit, log.stable]).toEqual([
    model.base + 1,
    model.all.length,
    model.commit,
    model.stable,
  ]);
  expect(log.bytes).toBe(size(live));
  expect(log.uncommittedBytes).toBe(size(model.all.slice(model.commit)));
  expect(log.slice(log.first, Number.POSITIVE_INFINITY)).toEqual(live);
  for (let i = 0; i <= model.all.length + 1; i++) {
    const known = i >= model.base && i <= model.all.length;
    expect(log.termAt(i)).toBe(known ? (i === 0 ? 0 : model.all[i - 1]!.term) : null);
  }
  const conf = model.all.find((e) => e.index > model.applied && e.kind === EntryKind.ConfChange);
  expect(log.firstUnappliedConf).toBe(conf?.index ?? 0);
}

describe('LogView', () => {
  it('matches the model after random operations', { tags: 'slow' }, async () => {
    await fc.assert(
      fc.property(fc.array(op, { maxLength: 120, size: 'max' }), (ops) => {
        const log = empty();
        const model = new Model();
        for (const one of ops) perform(log, model, one);
        compare(log, model);
      }),
      RUNS,
    );
  });

  it('returns size-limited, non-empty slices that later changes do not affect', () => {
    const log = empty();
    for (let i = 1; i <= 6; i++) log.append(entry(i, 1, 10));
    expect(log.slice(2, 0).map((e) => e.index)).toEqual([2]);
    const two = log.slice(2, 2 * entryBytes(log.at(2)));
    expect(two.map((e) => e.index)).toEqual([2, 3]);
    const all = log.slice(2, 1_000_000);
    // The cached slice must not affect the result.
    expect(log.slice(2, 2 * entryBytes(log.at(2))).map((e) => e.index)).toEqual([2, 3]);
    expect(log.slice(2, 1_000_000)).toEqual(all);
    log.truncateFrom(3);
    log.append(entry(3, 2, 1));
    expect(all.map((e) => e.term)).toEqual([1, 1, 1, 1, 1]);
    expect(log.slice(2, 1_000_000).map((e) => e.term)).toEqual([1, 2]);
  });

  it('restores cursors and byte counts after a restart', () => {
    const entries = [1, 2, 3, 4].map((i) => entry(i, 1, 10 * i));
    const log = new LogView({ index: index(0), term: term(0) }, entries, index(2), index(3));
    expect([log.applied, log.commit, log.stable]).toEqual([2, 3, 4]);
    expect(log.uncommittedBytes).toBe(entryBytes(entries[3]!));
    expect(log.bytes).toBe(entries.reduce((sum, e) => sum + entryBytes(e), 0));
    expect(log.takeEntriesToApply().map((e) => e.index)).toEqual([3]);
  });

  it('finds lastIndexWithTermAtMost like a linear search', () => {
    const terms = [1, 1, 3, 3, 3, 4, 7, 7];
    const log = empty();
    terms.forEach((t, i) => {
      log.append(entry(i + 1, t, 0));
    });
    for (let from = 0; from <= terms.length; from++) {
      for (let max = 0; max <= 8; max++) {
        let expected = from;
        while (expected > 0 && terms[expected - 1]! > max) expected--;
        expect(log.lastIndexWithTermAtMost(from, max)).toBe(expected);
      }
    }
  });

  it('throws when a cursor would move out of bounds', () => {
    const log = empty();
    for (let i = 1; i <= 3; i++) log.append(entry(i, 1, 0));
    log.commitTo(2);
    expect(() => log.truncateFrom(2)).toThrow('is committed');
    expect(() => log.commitTo(4)).toThrow('beyond the last entry');
    expect(() => log.compact(1)).toThrow('applied only up to 0');
    expect(() => log.appliedTo(1)).toThrow('handed out only up to 0');
  });
});

describe('Inflights', { tags: 'slow' }, () => {
  it('counts messages and bytes, and is freed from the front', async () => {
    const limits = fc.constantFrom([8, 200] as const, [200, 20_000] as const);
    const sizes = fc.constantFrom(0, 10, 20, 50);
    const freed = fc.constantFrom(0, 0, 1, 1, 1, 2);
    await fc.assert(
      fc.property(
        limits,
        fc.array(fc.tuple(sizes, freed), { maxLength: 400, size: 'max' }),
        ([messages, max], steps) => {
          const window = new Inflights(messages, max);
          let model: { end: number; size: number }[] = [];
          let end = 0;
          for (const [size, free] of steps) {
            if (!window.full) {
              end++;
              window.add(end, size);
              model.push({ end, size });
            }
            const upTo = (model[0]?.end ?? 0) + free - 1;
            window.freeTo(upTo);
            model = model.filter((message) => message.end > upTo);
            const bytes = model.reduce((sum, message) => sum + message.size, 0);
            expect([window.count, window.bytes]).toEqual([model.length, bytes]);
            expect([window.full, window.freeBytes]).toEqual([model.length >= messages || bytes >= max, max - bytes]);
          }
        },
      ),
      { seed: 13, numRuns: 60 },
    );
  });
});
