/** Tests that packing applied entries does not change a log's content. */
import assert from 'node:assert/strict';
import { it } from 'vitest';
import { entryBytes, LogView } from '../../../../src/raft/core/log/log-view.ts';
import { type Entry, EntryKind, index, term } from '../../../../src/raft/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';

it('returns the appended entries across applying and compaction', () => {
  const random = new SeededRandom(1);
  const memory = Uint8Array.from({ length: 256 }, (_, i) => i);
  const log = new LogView({ index: index(0), term: term(0) }, [], index(0), index(0));
  const all: Entry[] = [];
  for (let round = 1; round <= 300; round++) {
    for (let count = random.int(0, 100); count > 0; count--) {
      const kind = random.pick([EntryKind.Command, EntryKind.Noop]);
      all.push({ term: term(round), index: index(log.last + 1), kind, data: memory.subarray(random.int(0, 256)) });
      log.append(all.at(-1)!);
    }
    log.takeEntriesToWrite();
    log.stableTo(log.last);
    log.commitTo(log.last);
    log.takeEntriesToApply();
    log.appliedTo(random.int(log.applied, log.last));
    if (random.chance(0.4)) log.compact(random.int(log.base, log.applied));
    const kept = all.slice(log.base);
    assert.deepEqual(log.slice(log.first, Number.POSITIVE_INFINITY), kept);
    assert.equal(
      log.bytes,
      kept.reduce((sum, entry) => sum + entryBytes(entry), 0),
    );
  }
});
