/** Validates a reshard request and determines which shards take part, which are retired, and their weights. */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { WEIGHT_DEFAULT } from '../model/limits.ts';
import { type ShardEntry, type ShardMap, type ShardWeight, shardName } from '../model/shard-map.ts';
import { countSlots, intersectSlots } from '../model/slot-ranges.ts';
import { type ShareBy, SlotSizes, type SlotStatsSnapshot } from '../model/slot-stats.ts';

export interface ReshardSpec {
  readonly shards: number;
  /** Replicas per shard. Null gives new shards as many as the others have. */
  readonly replicas: number | null;
  /** Change only the replicas, however uneven the shards are. `shards` must be their current number. */
  readonly keepSlots?: boolean | undefined;
  /** Default: slots. */
  readonly by?: ShareBy;
  /** New weights, for existing or new shards. Unlisted shards keep theirs. */
  readonly weights?: readonly ShardWeight[];
  /** Shards that neither lose nor gain slots. */
  readonly excludeShards?: readonly GroupId[];
  /** Nodes that get no new replicas. */
  readonly excludeNodes?: readonly NodeId[];
  /** Nodes that the proposer sees as down. Placement uses them last. */
  readonly downNodes?: readonly NodeId[];
  /** Shards that may be split. The slots of all others are copied. */
  readonly splitSources?: readonly GroupId[];
  /** Required to distribute anything but slots. */
  readonly figures?: SlotStatsSnapshot | null;
}

export const withSpecDefaults = (spec: ReshardSpec): Required<ReshardSpec> => ({
  keepSlots: false,
  by: 'slots',
  weights: [],
  excludeShards: [],
  excludeNodes: [],
  downNodes: [],
  splitSources: [],
  figures: null,
  ...spec,
});

export interface Participants {
  /** Existing shards that are not excluded. */
  readonly included: readonly ShardEntry[];
  readonly retiring: readonly GroupId[];
  /** The included shards that remain, and the new shards. */
  readonly targets: readonly { readonly id: GroupId; readonly weight: number }[];
}

type ParticipantsResult =
  | { readonly ok: true; readonly participants: Participants; readonly sizes: SlotSizes | null }
  | { readonly ok: false; readonly missing: string };

const rejected = (missing: string): { readonly ok: false; readonly missing: string } => ({ ok: false, missing });

/** `created` holds the ids of the new shards. */
export function findParticipants(
  map: ShardMap,
  created: readonly GroupId[],
  spec: Required<ReshardSpec>,
): ParticipantsResult {
  const unknown = checkNames(map, created, spec);
  if (unknown !== null) return rejected(unknown);
  const included = map.shards.filter((shard) => !spec.excludeShards.includes(shard.id));
  const leaving = Math.max(0, map.shards.length - spec.shards);
  if (leaving > included.length) {
    const left = included.length === 0 ? 'all of them are excluded' : `only ${namesOf(included)} not excluded`;
    return rejected(`${leaving} of ${map.shards.length} shards must be retired, but ${left}: exclude fewer shards`);
  }
  const unmeasured = checkStats(included, spec);
  if (unmeasured !== null) return rejected(unmeasured);
  const sizes = spec.figures === null ? null : new SlotSizes(spec.figures);
  const retiring = shardsToRetire(included, leaving, spec.by, sizes);
  const remaining = [...included.filter(({ id }) => !retiring.includes(id)).map(({ id }) => id), ...created];
  const invalid = checkTargets(included, retiring, remaining, created, spec);
  if (invalid !== null) return rejected(invalid);
  const weights = new Map([...map.shards.map(({ id, weight }) => [id, weight] as const), ...spec.weights]);
  const targets = remaining.map((id) => ({ id, weight: weights.get(id) ?? WEIGHT_DEFAULT }));
  return { ok: true, participants: { included, retiring, targets }, sizes };
}

const namesOf = (shards: readonly { readonly id: GroupId }[]): string =>
  `${shards.map(({ id }) => shardName(id)).join(', ')} ${shards.length === 1 ? 'is' : 'are'}`;

function checkNames(map: ShardMap, created: readonly GroupId[], spec: Required<ReshardSpec>): string | null {
  const shards = map.shards.map(({ id }) => id);
  const known = shards.map(shardName).join(', ');
  const unknownShard = spec.excludeShards.find((id) => !shards.includes(id));
  if (unknownShard !== undefined) {
    return `${shardName(unknownShard)} cannot be excluded: there is no such shard; there are ${known}`;
  }
  const node = spec.excludeNodes.find((id) => !map.nodes.some((entry) => entry.id === id));
  if (node !== undefined) {
    const nodes = map.nodes.map(({ id }) => id).join(', ');
    return `${node} cannot be excluded: there is no such node; there are ${nodes}`;
  }
  const weighted = spec.weights.find(([id]) => !shards.includes(id) && !created.includes(id));
  if (weighted === undefined) return null;
  const additions =
    created.length === 0 ? 'none would be created' : `${created.map(shardName).join(', ')} would be created`;
  return (
    `${shardName(weighted[0])} cannot be given a weight: there is no such shard; there are ${known}, and ` +
    `${additions}`
  );
}

function checkStats(included: readonly ShardEntry[], { by, figures, keepSlots }: Required<ReshardSpec>): string | null {
  if (by === 'slots' || keepSlots) return null;
  if (figures === null) return `resharding by ${by} requires slot statistics`;
  const silent = included.filter(({ slots }) => intersectSlots(slots, figures.unknown).length > 0);
  if (silent.length === 0) return null;
  const names = silent.map(({ id }) => shardName(id)).join(', ');
  return `${names} did not report ${by} per slot: exclude ${silent.length === 1 ? 'it' : 'them'}, or reshard by slots`;
}

/** Picks the smallest shards, to move the least data. Ties go to the newest. */
function shardsToRetire(
  included: readonly ShardEntry[],
  count: number,
  by: ShareBy,
  sizes: SlotSizes | null,
): GroupId[] {
  const sizeOf = ({ slots }: ShardEntry): number =>
    by === 'slots' || sizes === null ? 0 : (sizes.sum(slots)?.[by] ?? 0);
  return [...included]
    .sort((a, b) => sizeOf(a) - sizeOf(b) || countSlots(a.slots) - countSlots(b.slots) || b.id - a.id)
    .slice(0, count)
    .map(({ id }) => id)
    .sort((a, b) => a - b);
}

function checkTargets(
  included: readonly ShardEntry[],
  retiring: readonly GroupId[],
  remaining: readonly GroupId[],
  created: readonly GroupId[],
  { weights }: Required<ReshardSpec>,
): string | null {
  if (created.length > 0 && included.length === 0) {
    return `every shard is excluded, so no slots can move to ${created.map(shardName).join(', ')}`;
  }
  if (remaining.length === 0) {
    return retiring.length === 0
      ? 'every shard is excluded, so no slots can move'
      : `the slots of ${retiring.map(shardName).join(', ')} have no destination: every remaining shard is excluded`;
  }
  const weighted = weights.find(([id]) => retiring.includes(id));
  if (weighted === undefined) return null;
  return `${shardName(weighted[0])} cannot be given a weight: it is among the smallest shards and would be retired`;
}
