/** Checks that every shard map assigns each slot to exactly one shard. */
import { type ControllerStateMachine, SLOT_COUNT, type SlotRanges } from '../../../../src/shardctrl/index.ts';
import { type ClusterState, hasUsableState, type Invariant } from '../invariant.ts';

export class SlotsCovered implements Invariant {
  readonly name = 'each slot has an owner';
  #epoch = 0;

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      if (group !== 0 || !hasUsableState(replica)) continue;
      const map = (replica.machine as ControllerStateMachine).map();
      if (map === null || map.epoch <= this.#epoch) continue;
      this.#epoch = map.epoch;
      const violation = gapIn(map.shards.flatMap(({ slots }) => slots));
      if (violation !== null) return `epoch ${map.epoch} on ${node}: ${violation}`;
    }
    return null;
  }
}

function gapIn(ranges: SlotRanges): string | null {
  let next = 0;
  for (const [first, last] of [...ranges].sort(([a], [b]) => a - b)) {
    if (first > next) return `slots ${next}-${first - 1} have no owner`;
    if (first < next) return `slot ${first} belongs to two shards`;
    next = last + 1;
  }
  return next === SLOT_COUNT ? null : `slots ${next}-${SLOT_COUNT - 1} have no owner`;
}
