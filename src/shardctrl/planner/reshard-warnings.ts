/**
 * Warnings about plans that are valid but may surprise the operator. The state machine stores these texts in plan rows,
 * so rewording one needs a new feature level.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import type { ShardResize, SlotMove } from '../model/plan.ts';
import { hasMajority, nodesOf, type ShardMap, shardName } from '../model/shard-map.ts';
import { eachSlot } from '../model/slot-ranges.ts';
import type { ShareBy, SlotSizes } from '../model/slot-stats.ts';
import { TWO_REPLICAS_WARNING } from './placement.ts';
import type { Participants, ReshardSpec } from './reshard-spec.ts';

export function specWarnings(
  created: readonly GroupId[],
  resizes: readonly ShardResize[],
  spec: Required<ReshardSpec>,
): string[] {
  const warnings: string[] = [];
  if (spec.replicas === 2 && created.length === 0 && resizes.length > 0) warnings.push(TWO_REPLICAS_WARNING);
  if (spec.excludeNodes.length > 0 && created.length + resizes.length === 0) {
    warnings.push('no shard is made: that nodes are excluded changes nothing');
  }
  return warnings;
}

/** Warns about participating shards that have no quorum, since the plan will wait for them. */
export function quorumWarnings(
  map: ShardMap,
  moves: readonly SlotMove[],
  changing: readonly GroupId[],
  down: readonly NodeId[],
): string[] {
  const participants = new Set([...changing, ...moves.flatMap(({ from, to }) => [from, to])]);
  const lost = map.shards.filter(
    (shard) => participants.has(shard.id) && !hasMajority(nodesOf(shard), (node) => !down.includes(node)),
  );
  if (lost.length === 0) return [];
  const downMembers = down.filter((node) => lost.some((shard) => nodesOf(shard).includes(node)));
  const [names, nodes] = [lost.map(({ id }) => shardName(id)).join(', '), downMembers.join(', ')];
  const [have, wait] = lost.length === 1 ? ['has', 'it gives or takes waits'] : ['have', 'they give or take waits'];
  return [
    `${names} ${have} no majority while ${nodes} ${downMembers.length === 1 ? 'is' : 'are'} down: what ` +
      `${wait} until then, and so does the end of the plan`,
  ];
}

interface SizedPlan {
  readonly participants: Participants;
  readonly moves: readonly SlotMove[];
  /** Number of slots per shard after the plan. */
  readonly shares: readonly (readonly [shard: GroupId, slots: number])[];
  readonly created: readonly GroupId[];
  readonly by: Exclude<ShareBy, 'slots'>;
  /** The quantity actually equalized. */
  readonly equalized: ShareBy;
  readonly sizes: SlotSizes;
}

export function sizeWarnings({ participants, moves, shares, created, by, equalized, sizes }: SizedPlan): string[] {
  if (equalized !== by) return [`there are no ${by} to share out yet: shares are of slots`];
  const warnings: string[] = [];
  const sizeOf = sizes.by(by);
  let [empty, total] = [0, 0];
  let largest = { slot: 0, size: 0 };
  for (const { id, slots } of participants.included) {
    const isSplit = moves.some(({ from, split }) => split && from === id);
    for (const slot of eachSlot(slots)) {
      const size = sizeOf(slot);
      total += size;
      if (size === 0 && !isSplit) empty++;
      if (size > largest.size) largest = { slot, size };
    }
  }
  if (created.length > 0 && empty > 0) {
    warnings.push(`${empty} slots hold no ${by}: they stay where they are, and what comes into them stays there too`);
  }
  const weights = participants.targets.reduce((sum, { weight }) => sum + weight, 0);
  const smallestShare = Math.min(...participants.targets.map(({ weight }) => (total * weight) / weights));
  if (largest.size > smallestShare) {
    const percent = Math.round((100 * largest.size) / total);
    warnings.push(
      `slot ${largest.slot} alone holds ${percent} % of all ${by}, more than a shard's share: no plan can cut it`,
    );
  }
  const slotless = created.filter((id) => shares.some(([shard, slots]) => shard === id && slots === 0));
  if (slotless.length > 0)
    warnings.push(`${slotless.map(shardName).join(', ')} would get no slots: that is as even as it gets`);
  return warnings;
}
