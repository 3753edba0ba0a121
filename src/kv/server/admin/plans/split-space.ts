/**
 * Finds the shards that their nodes have the resources to split. A new shard shares the source's files at first, but
 * may rewrite all of them before it has deleted the other shards' keys. It also needs a replica on each node of the
 * source, even if it then moves elsewhere. Copying needs neither.
 */

import * as z from 'zod';
import type { DiskSpace, GroupId, NodeId, ReplicaHost } from '../../../../raft/index.js';
import {
  draftReshard,
  groupOf,
  hostedReplicas,
  mapDuringReshard,
  nodesOf,
  type PlanDraft,
  type ReshardSpec,
  type ShardMap,
  shardName,
} from '../../../../shardctrl/index.js';
import type { NodeLiveness } from '../../../cluster/peers/node-liveness.js';
import type { Rpc } from '../../../cluster/rpc/rpc.js';
import { defineMethod, Method } from '../../../cluster/rpc/typed-rpc.js';
import type { ClusterCapacity } from '../../../config/resources/cluster-capacity.js';
import { stateBytesOf } from '../../../maintenance/compaction/compactor.js';

/** A node that takes longer is assumed to have enough space. */
const TIMEOUT_MS = 1_000;
/** The share of a node's free space that splits may use. The rest is for clients and the write-ahead log. */
const FREE_SHARE_MAX = 0.8;

const diskUse = z.object({ freeBytes: z.number(), bytesByShard: z.array(z.tuple([z.int(), z.number()])) });
const diskUseMethod = defineMethod(Method.DiskUse, z.object({}), diskUse);
type Disks = ReadonlyMap<NodeId, z.infer<typeof diskUse>>;

interface SplitSpaceOptions {
  readonly self: NodeId;
  readonly liveness: NodeLiveness;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly capacity: ClusterCapacity;
  readonly diskSpace: () => DiskSpace;
}

export interface SplitSources {
  readonly splitSources: readonly GroupId[];
  /** Why other shards are copied from instead. */
  readonly warnings: readonly string[];
}

export const NO_SPLIT_SOURCES: SplitSources = { splitSources: [], warnings: [] };

export class SplitSpace {
  readonly #options: SplitSpaceOptions;

  constructor(options: SplitSpaceOptions) {
    const { host, rpc, diskSpace } = options;
    this.#options = options;
    const sized = async (group: GroupId): Promise<[GroupId, number]> => [group, await stateBytesOf(host, group)];
    rpc.serve(diskUseMethod, async () => ({
      freeBytes: diskSpace().freeBytes,
      bytesByShard: await Promise.all(host.groups().map(sized)),
    }));
  }

  /** Returns the shards that the reshard may split. `nextShard` is the lowest shard id never used. */
  async sources(map: ShardMap, nextShard: GroupId, spec: ReshardSpec, timeoutMs = TIMEOUT_MS): Promise<SplitSources> {
    if (spec.shards <= map.shards.length) return NO_SPLIT_SOURCES;
    const disks = await this.#gather(map, Math.min(timeoutMs, TIMEOUT_MS));
    const warnings: string[] = [];
    // Without one source the planner may choose another, which has to be checked in turn.
    for (let splitSources = map.shards.map(({ id }) => id); ; ) {
      const result = draftReshard(map, nextShard, { ...spec, splitSources });
      if (!result.ok) return NO_SPLIT_SOURCES;
      const shortages = this.#shortages(mapDuringReshard(map, result.draft, spec.replicas), result.draft, disks);
      if (shortages.size === 0) return { splitSources, warnings };
      for (const [id, reason] of shortages) warnings.push(`${shardName(id)} is copied from, not split: ${reason}`);
      splitSources = splitSources.filter((id) => !shortages.has(id));
    }
  }

  async #gather(map: ShardMap, timeoutMs: number): Promise<Disks> {
    const { self, liveness, rpc } = this.#options;
    const nodes = map.nodes.map(({ id }) => id).filter((id) => id === self || liveness.isReachable(id));
    const results = await Promise.all(nodes.map((node) => rpc.request(node, diskUseMethod, {}, timeoutMs)));
    return new Map(results.flatMap((result, i) => (result.kind === 'reply' ? [[nodes[i]!, result.value]] : [])));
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
        const sourceBytes = disk?.bytesByShard.find(([shard]) => shard === source)?.[1] ?? 0;
        const bytes = before.bytes + children.length * sourceBytes;
        if (disk !== undefined && bytes > disk.freeBytes * FREE_SHARE_MAX) {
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
