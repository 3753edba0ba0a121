/**
 * Finds the shards that their nodes have the resources to split. A new shard shares the source's files at first, but
 * may rewrite all of them before it has deleted the other shards' keys. It also needs a replica on each node of the
 * source, even if it then moves elsewhere. Copying needs neither.
 */

import type { GroupId } from '../../../../raft/index.js';
import {
  draftReshard,
  groupOf,
  hostedReplicas,
  mapDuringReshard,
  nodesOf,
  type PlanDraft,
  type ReshardSpec,
  type ShardMap,
} from '../../../../shardctrl/index.js';
import type { ClusterCapacity } from '../../../config/resources/cluster-capacity.js';
import type { Disks, DiskUse } from '../../../maintenance/compaction/disk-use.js';

/** The share of a node's free space that splits may use. The rest is for clients and the write-ahead log. */
const MAX_FREE_SHARE = 0.8;

interface SplitSpaceOptions {
  readonly capacity: ClusterCapacity;
  /** A node that does not respond is assumed to have enough space. */
  readonly diskUse: DiskUse;
}

export interface SplitSources {
  readonly splitSources: readonly GroupId[];
  /** The shards that cannot be split, each with the node and the resource that prevent it. */
  readonly unsplittable: readonly (readonly [shard: GroupId, reason: string])[];
}

export const NO_SPLIT_SOURCES: SplitSources = { splitSources: [], unsplittable: [] };

export class SplitSpace {
  readonly #options: SplitSpaceOptions;

  constructor(options: SplitSpaceOptions) {
    this.#options = options;
  }

  /** Returns the shards that the reshard may split. `nextShard` is the lowest shard id never used. */
  async sources(map: ShardMap, nextShard: GroupId, spec: ReshardSpec, timeoutMs?: number): Promise<SplitSources> {
    if (spec.shards <= map.shards.length) return NO_SPLIT_SOURCES;
    const disks = await this.#options.diskUse.gather(map, timeoutMs);
    const unsplittable: [GroupId, string][] = [];
    // Without one source the planner may choose another, which has to be checked in turn.
    for (let splitSources = map.shards.map(({ id }) => id); ; ) {
      const result = draftReshard(map, nextShard, { ...spec, splitSources });
      if (!result.ok) return NO_SPLIT_SOURCES;
      const shortages = this.#shortages(mapDuringReshard(map, result.draft, spec.replicas), result.draft, disks);
      if (shortages.size === 0) return { splitSources, unsplittable };
      unsplittable.push(...shortages);
      splitSources = splitSources.filter((id) => !shortages.has(id));
    }
  }

  /** Admits the draft's sources one by one, and returns the reason for each that does not fit. */
  #shortages(map: ShardMap, { newShards }: PlanDraft, disks: Disks): Map<GroupId, string> {
    const used = new Map([...hostedReplicas(map)].map(([node, replicas]) => [node, { replicas, bytes: 0 }]));
    const shortages = new Map<GroupId, string>();
    for (const source of new Set(newShards.flatMap(({ splitFrom }) => splitFrom ?? []))) {
      const children = newShards.filter(({ splitFrom }) => splitFrom === source);
      const needs = nodesOf(groupOf(map, source)!).map((node) => {
        const [before, disk] = [used.get(node)!, disks.get(node)];
        const replicas = before.replicas + children.filter((child) => !nodesOf(child).includes(node)).length;
        const sourceBytes = disk?.replicas.find(({ group }) => group === source)?.bytes ?? 0;
        const bytes = before.bytes + children.length * sourceBytes;
        if (disk !== undefined && bytes > disk.freeBytes * MAX_FREE_SHARE) {
          shortages.set(source, `${node} has too little free disk space`);
        } else if (replicas > Math.max(before.replicas, this.#options.capacity.capacityOf(node))) {
          shortages.set(source, `${node} cannot host more replicas`);
        }
        return { node, replicas, bytes };
      });
      if (!shortages.has(source)) for (const { node, ...need } of needs) used.set(node, need);
    }
    return shortages;
  }
}
