/**
 * A bit that flips in a log at rest changes nothing, or the groups that it may have touched are called damaged, or the log does not open
 * (F34). Tried on copies: of the bits that faults flip in real disks, next to none hit the last batch, which looks most like a torn tail.
 */
import type { GroupId, RecoveredGroup } from '../../../../src/raft/index.js';
import { LogCorruptError } from '../../../../src/raft/log/index.js';
import { BATCH_HEADER_BYTES } from '../../../../src/raft/log/segments/record-codec.js';
import type { DiskCopy } from '../../../support/disk.js';
import type { SimRandom } from '../../../support/random.js';
import { recoverFrom } from '../../../support/sim-log.js';
import { nameOf } from '../invariant.js';

type Found = ReadonlyMap<GroupId, RecoveredGroup>;

/** One bit of the last batch and one anywhere. What is wrong, or null; it may be wrong for as long as the log has something to sync. */
export function unnoticedRot(copy: DiskCopy, random: SimRandom): string | null {
  const names = [...copy.keys()].sort();
  const usedBytes = (name: string): number => copy.get(name)!.findLastIndex((byte) => byte !== 0) + 1;
  const [last, any] = [names.at(-1)!, random.pick(names)];
  const places = [
    { name: last, byte: Math.max(0, usedBytes(last) - BATCH_HEADER_BYTES - 1) },
    { name: any, byte: Math.floor(random.next() * usedBytes(any)) },
  ];
  const sound = recoverFrom(copy, random);
  for (const { name, byte } of places) {
    const bytes = Buffer.from(copy.get(name)!);
    bytes[byte]! ^= 1 << random.int(0, 7);
    const changed = changedUnnoticed(sound, foundUnlessCorrupt(new Map(copy).set(name, bytes), random));
    if (changed !== null) return `a bit flips in ${name} at ${byte}: ${nameOf(changed)} is another, and not damaged`;
  }
  return null;
}

function foundUnlessCorrupt(copy: DiskCopy, random: SimRandom): Found | null {
  try {
    return recoverFrom(copy, random);
  } catch (error) {
    if (error instanceof LogCorruptError) return null;
    throw error;
  }
}

function changedUnnoticed(sound: Found, rotten: Found | null): GroupId | null {
  if (rotten === null) return null;
  for (const [group, was] of sound) {
    const is = rotten.get(group);
    if (is === undefined || (is.damaged === null && !isSame(was, is))) return group;
  }
  return null;
}

const isSame = (a: RecoveredGroup, b: RecoveredGroup): boolean =>
  a.hardState.term === b.hardState.term &&
  a.hardState.vote === b.hardState.vote &&
  a.compacted.index === b.compacted.index &&
  a.entries.length === b.entries.length &&
  a.entries.every(({ term, data }, i) => term === b.entries[i]!.term && Buffer.compare(data, b.entries[i]!.data) === 0);
