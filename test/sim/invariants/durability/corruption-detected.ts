/**
 * Checks that damage to a synced log is harmless or detected. It is tried on copies because the `corruption` fault
 * rarely hits the last batch, where damage is easiest to mistake for a torn tail.
 */

import type { GroupId, RecoveredGroup } from '../../../../src/raft/index.ts';
import { LogCorruptError } from '../../../../src/raft/log/index.ts';
import { BATCH_HEADER_BYTES, segmentOfName } from '../../../../src/raft/log/segments/record-codec.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { DiskCopy } from '../../../support/disk.ts';
import { recoverFrom } from '../../../support/sim-log.ts';
import { groupName } from '../invariant.ts';

type Recovered = ReadonlyMap<GroupId, RecoveredGroup>;

/**
 * Flips one bit in the last batch and one at random. Returns the violation, or null. May report a false violation while
 * the log has unsynced data.
 */
export function checkCorruptionDetected(copy: DiskCopy, random: SeededRandom): string | null {
  const names = [...copy.keys()].sort();
  const usedBytes = (name: string): number => copy.get(name)!.findLastIndex((byte) => byte !== 0) + 1;
  const [last, any] = [names.at(-1)!, random.pick(names)];
  const places = [
    { name: last, byte: Math.max(0, usedBytes(last) - BATCH_HEADER_BYTES - 1) },
    { name: any, byte: Math.floor(random.next() * usedBytes(any)) },
  ];
  const intact = recoverFrom(copy, random);
  for (const { name, byte } of places) {
    const bytes = Buffer.from(copy.get(name)!);
    bytes[byte]! ^= 1 << random.int(0, 7);
    const changed = changedUnnoticed(intact, recoverUnlessCorrupt(new Map(copy).set(name, bytes), random));
    if (changed !== null) return `bit flip in ${name} at ${byte} silently changed the log of ${groupName(changed)}`;
  }
  return null;
}

/** Cuts off, zeroes and deletes the end of a log that has its end mark. Returns the violation, or null. */
export function checkLostEndDetected(synced: DiskCopy, random: SeededRandom): string | null {
  const last = [...synced.keys()]
    .filter((name) => segmentOfName(name) !== null)
    .sort()
    .at(-1)!;
  const bytes = synced.get(last)!;
  const at = Math.floor(random.next() * bytes.findLastIndex((byte) => byte !== 0));
  const others = new Map([...synced].filter(([name]) => name !== last));
  const damaged = new Map([
    [`cutting ${last} at ${at}`, new Map(synced).set(last, bytes.subarray(0, at))],
    [`zeroing ${last} from ${at}`, new Map(synced).set(last, Buffer.from(bytes).fill(0, at))],
  ]);
  // Without any segment, the node does not open its log.
  if ([...others.keys()].some((name) => segmentOfName(name) !== null)) damaged.set(`deleting ${last}`, others);
  const intact = recoverFrom(synced, random);
  for (const [what, copy] of damaged) {
    const changed = changedUnnoticed(intact, recoverUnlessCorrupt(copy, random));
    if (changed !== null) return `${what} silently changed the log of ${groupName(changed)}`;
  }
  return null;
}

function recoverUnlessCorrupt(copy: DiskCopy, random: SeededRandom): Recovered | null {
  try {
    return recoverFrom(copy, random);
  } catch (error) {
    if (error instanceof LogCorruptError) return null;
    throw error;
  }
}

function changedUnnoticed(intact: Recovered, corrupted: Recovered | null): GroupId | null {
  if (corrupted === null) return null;
  for (const [group, was] of intact) {
    const is = corrupted.get(group);
    if (is === undefined || (is.corruption === null && !isSame(was, is))) return group;
  }
  return null;
}

const isSame = (a: RecoveredGroup, b: RecoveredGroup): boolean =>
  a.hardState.term === b.hardState.term &&
  a.hardState.vote === b.hardState.vote &&
  a.compacted.index === b.compacted.index &&
  a.entries.length === b.entries.length &&
  a.entries.every(({ term, data }, i) => term === b.entries[i]!.term && Buffer.compare(data, b.entries[i]!.data) === 0);
