/** Tests when the applier loads rows, with a machine whose loads take one turn of the event loop. */
import { setImmediate as turn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { type Entry, EntryKind, index, term } from '../../../../src/raft/index.ts';
import { Applier } from '../../../../src/raft/runtime/apply/applier.ts';
import { PendingProposals } from '../../../../src/raft/runtime/apply/pending-proposals.ts';
import { RaftStats } from '../../../../src/raft/runtime/context/raft-stats.ts';

const DATA = Buffer.alloc(100_000);
const entriesFrom = (first: number, length: number): Entry[] =>
  Array.from({ length }, (_, i) => ({ index: index(first + i), term: term(1), kind: EntryKind.Command, data: DATA }));

function setUp() {
  const cached = new Set<number>();
  const load = (entry: Entry) => turn().then(() => void cached.add(entry.index));
  const machine = {
    prefetch: (entry: Entry) => void load(entry),
    prepare: (entry: Entry) => (cached.has(entry.index) ? null : load(entry)),
    apply() {},
    endRound() {},
  };
  const core = { appliedIndex: 0, termAt: () => 1, applied: (last: number) => (core.appliedIndex = last) };
  const context = { core, schedule() {}, environment: { clock: { monotonicMs: () => 0 }, stats: new RaftStats() } };
  const rows = { written: {}, endRound() {} };
  const applier = new Applier(context as never, new PendingProposals(), { machine, rows } as never);
  return { applier, core, cached };
}

it('loads the rows of a round together, although they have been evicted since their entries were appended', async () => {
  const { applier, core, cached } = setUp();
  const entries = entriesFrom(1, 30);
  applier.appended(entries);
  await turn();
  cached.clear();
  applier.push(entries);
  applier.apply();
  await turn();
  applier.apply();
  expect(core.appliedIndex).toBe(30);
});

it('loads no rows for new entries while it is more than a round behind', async () => {
  const { applier, cached } = setUp();
  applier.appended(entriesFrom(1, 50));
  applier.push(entriesFrom(1, 50));
  applier.appended(entriesFrom(51, 50));
  await turn();
  expect(cached.size).toBe(50);
});
