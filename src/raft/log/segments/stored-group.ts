/** A recovered group with its entries still encoded, so that the worker can transfer it without copying. */
import { type Entry, type GroupId, index } from '../../core/index.ts';
import type { RecoveredGroup } from '../../ports.ts';
import type { GroupTable } from './group-table.ts';
import { type GroupStateBody, readEntries } from './record-bodies.ts';

export interface StoredGroup extends GroupStateBody {
  readonly group: GroupId;
  readonly runs: readonly StoredRun[];
}

export interface StoredRun {
  readonly first: number;
  readonly last: number;
  /** Body of an Entries record. Its ArrayBuffer is safe to transfer. */
  readonly body: Uint8Array;
}

/** Returns all groups, moving their entry bodies out of the table. */
export function takeStoredGroups(table: GroupTable): StoredGroup[] {
  const groups: StoredGroup[] = [];
  for (const state of table.groups.values()) {
    const runs: StoredRun[] = [];
    for (const extent of state.extents) {
      if (extent.body === null) throw new Error('invariant: an entry was recovered without its body');
      runs.push({ first: extent.first, last: extent.last, body: extent.body });
      extent.body = null;
    }
    const { group, hardState, snapshot, compacted, last, corruption } = state;
    groups.push({ group, hardState, snapshot, compacted, last, corruption, runs });
  }
  return groups;
}

export function entriesOf(runs: readonly StoredRun[]): Entry[] {
  const entries: Entry[] = [];
  for (const run of runs) {
    const { buffer, byteOffset, byteLength } = run.body;
    readEntries(Buffer.from(buffer, byteOffset, byteLength), run.first, run.last, entries);
  }
  return entries;
}

export function toRecovered(stored: StoredGroup): RecoveredGroup {
  const { group, hardState, snapshot, corruption } = stored;
  const compacted = { index: index(stored.compacted.index), term: stored.compacted.term };
  return { group, hardState, snapshot, compacted, entries: entriesOf(stored.runs), corruption };
}
