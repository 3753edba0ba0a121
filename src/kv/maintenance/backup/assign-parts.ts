/** Decides what each shard contributes to a backup, given samples that were all current at one instant. */
import type { GroupId } from '../../../raft/index.ts';
import {
  ALL_SLOTS,
  countSlots,
  intersectSlots,
  SLOT_COUNT,
  type SlotRanges,
  subtractSlots,
  unionSlots,
} from '../../../shardctrl/index.ts';
import type { Commit } from '../../storage/store/index.ts';
import type { Sample } from './backup-methods.ts';

export interface Part extends Pick<Sample, 'shard' | 'node' | 'index'> {
  readonly slots: SlotRanges;
  /** The transactions that have committed. The shard may have finished some of them. */
  readonly commits: Commit[];
}

const slotsOutside = (sets: readonly SlotRanges[]): SlotRanges => sets.reduce(subtractSlots, ALL_SLOTS);
const unservedIn = (samples: readonly Sample[]): SlotRanges => slotsOutside(samples.map(({ served }) => served));

/** True if no shard beyond those sampled can serve a slot or hold a decision that matters. */
export function isSelfContained(samples: readonly Sample[]): boolean {
  const shards = new Set(samples.map(({ shard }) => shard));
  return unservedIn(samples).length === 0 && samples.every(({ homes }) => homes.every((home) => shards.has(home)));
}

/**
 * Takes each slot from the shard that serves it or, during a cutover, from the one that has frozen it. Returns null
 * unless that yields every slot exactly once.
 */
export function assignParts(samples: readonly Sample[]): Part[] | null {
  const unserved = unservedIn(samples);
  const parts = new Map<GroupId, Part>();
  for (const { shard, node, index, served, frozen } of samples) {
    const slots = unionSlots(served, intersectSlots(frozen, unserved));
    if (slots.length > 0) parts.set(shard, { shard, node, index, slots, commits: [] });
  }
  for (const { succeeded, revision, participants } of samples.flatMap(({ decisions }) => decisions)) {
    for (const [shard, prepareIndex] of participants) {
      parts.get(shard)?.commits.push({ prepareIndex, succeeded, revision });
    }
  }
  const sets = [...parts.values()].map(({ slots }) => slots);
  return slotsOutside(sets).length === 0 && countSlots(sets.flat()) === SLOT_COUNT ? [...parts.values()] : null;
}

/**
 * Returns the log index of each shard up to which the samples reflect its changes. A shard that was not sampled has
 * given all of its slots away, so its last freeze is in the handoff vector of a shard that has some of them now.
 */
export function positionsOf(samples: readonly Sample[]): Map<GroupId, number> {
  const freezes = samples.flatMap(({ handoffs }) => handoffs).sort((a, b) => a[1] - b[1]);
  return new Map([...freezes, ...samples.map(({ shard, index }) => [shard, index] as const)]);
}
