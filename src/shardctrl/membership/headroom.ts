/**
 * Decides whether a node has the disk space and the replica capacity for more data. Everything that places data asks
 * here first. Otherwise the repair of one node could fill the disks of all others, and stop every write.
 *
 * Each worker has its own capacity for replicas, but the workers of a node share one disk.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { nodeOfWorker } from '../../raft/transport/worker-id.ts';
import { CONTROLLER_GROUP, groupsOf, isFormed, isMember, type ShardMap } from '../model/shard-map.ts';

/** Placement leaves every node the space for its data to grow by this share before it reaches the write limit. */
const GROWTH_MARGIN = 0.1;
const MAX_NAMED_NODES = 3;
const MIB = 1024 * 1024;

interface NodeDisk {
  /** What can be written before the node reaches its write limit. Negative beyond the limit. */
  readonly spareBytes: number;
  /** What the cleanup of this worker's replicas will take, and has been deducted from `spareBytes`. */
  readonly cleanupBytes?: number | undefined;
  /** `bytes` is the size of the files, and `copyBytes` estimates that of a new copy. */
  readonly replicas: readonly { readonly group: GroupId; readonly bytes: number; readonly copyBytes: number }[];
}

/** A measurement of the nodes' resources. */
export interface Capacity {
  /** The map when the measurement began. Only its members had complete replicas. */
  readonly map: ShardMap;
  /** Omits the nodes that did not respond. */
  readonly disks: ReadonlyMap<NodeId, NodeDisk>;
  /** The number of replicas that the node can host. */
  readonly maxReplicas: (node: NodeId) => number;
  /** Says which limit to raise so that the node can host `replicas`, which is more than its maximum. */
  readonly describeExcess: (node: NodeId, replicas: number) => string;
}

interface Space {
  readonly dataBytes: number;
  /** Infinite if the node was not measured. */
  readonly spareBytes: number;
}

/** A worker's replicas, and the space of its node. */
interface Use extends Space {
  readonly replicas: number;
  readonly maxReplicas: number;
}

const plus = (use: Use, bytes: number, replicas: number): Use => ({
  replicas: use.replicas + replicas,
  maxReplicas: use.maxReplicas,
  dataBytes: use.dataBytes + bytes,
  spareBytes: use.spareBytes - bytes,
});

/** Each worker reports all of the free space, less only what its own cleanup needs. */
function spareBytesOf(disks: readonly NodeDisk[]): number {
  const freeBytes = Math.min(...disks.map(({ spareBytes, cleanupBytes = 0 }) => spareBytes + cleanupBytes));
  return disks.reduce((bytes, { cleanupBytes = 0 }) => bytes - cleanupBytes, freeBytes);
}

const missingBytes = ({ dataBytes, spareBytes }: Use, margin: number): number => margin * dataBytes - spareBytes;

const formatSize = (bytes: number): string =>
  bytes > 10 * 1024 * MIB ? `${Math.ceil(bytes / 1024 / MIB)} GiB` : `${Math.ceil(bytes / MIB)} MiB`;

/** What each node has left once it holds all replicas that a map assigns to it. */
export class Headroom {
  readonly capacity: Capacity;
  readonly #sizes = new Map<GroupId, number>();
  /** By worker. */
  readonly #counts = new Map<NodeId, Omit<Use, keyof Space>>();
  /** By node. */
  readonly #space = new Map<NodeId, Space>();

  constructor(map: ShardMap, capacity: Capacity) {
    this.capacity = capacity;
    const measured = new Map(groupsOf(capacity.map).filter(([, members]) => isFormed(members)));
    /** How much of each replica the free space already accounts for. */
    const stored = new Map(map.nodes.map(({ id }) => [id, new Map<GroupId, number>()]));
    for (const [node, workers] of Map.groupBy(map.nodes, ({ id }) => nodeOfWorker(id))) {
      const spareBytes = spareBytesOf(workers.flatMap(({ id }) => capacity.disks.get(id) ?? []));
      this.#space.set(node, { dataBytes: 0, spareBytes });
    }
    for (const { id } of map.nodes) {
      const { replicas = [] } = capacity.disks.get(id) ?? {};
      this.#counts.set(id, { replicas: 0, maxReplicas: capacity.maxReplicas(id) });
      for (const { group, bytes, copyBytes } of replicas.filter(({ group }) => measured.has(group))) {
        const isComplete = isMember(measured.get(group)!, id);
        stored.get(id)!.set(group, isComplete ? Number.POSITIVE_INFINITY : bytes);
        // The largest replica counts, because a member that lags may have much less. An empty shard takes space too.
        if (isComplete) this.#sizes.set(group, Math.max(1, copyBytes, this.bytesOf(group)));
      }
    }
    // The controller is small, and the space beyond the write limit is reserved for it, among other things.
    this.#sizes.set(CONTROLLER_GROUP, 0);
    for (const [group, { members, joining, splitFrom }] of groupsOf(map)) {
      // A split shares the files of its source at first, but the cleanup that follows may rewrite all of them.
      const bytes = this.bytesOf(splitFrom ?? group);
      for (const { node } of [...members, ...joining]) {
        if (!this.#counts.has(node)) continue;
        const use = this.#useOf(node);
        // A snapshot is not part of its replica until it is installed, so the part that has arrived counts twice.
        const spareBytes = use.spareBytes - Math.max(0, bytes - (stored.get(node)!.get(group) ?? 0));
        this.#setUse(node, { ...plus(use, splitFrom === undefined ? bytes : 0, 1), spareBytes });
      }
    }
  }

  #useOf(worker: NodeId): Use {
    const { replicas, maxReplicas } = this.#counts.get(worker)!;
    const { dataBytes, spareBytes } = this.#space.get(nodeOfWorker(worker))!;
    return { replicas, maxReplicas, dataBytes, spareBytes };
  }

  #setUse(worker: NodeId, { replicas, maxReplicas, dataBytes, spareBytes }: Use): void {
    this.#counts.set(worker, { replicas, maxReplicas });
    this.#space.set(nodeOfWorker(worker), { dataBytes, spareBytes });
  }

  /** The size of a new replica of the group, or 0 if no member has reported it. */
  bytesOf(group: GroupId): number {
    return this.#sizes.get(group) ?? 0;
  }

  /** Accounts for data and replicas that the map does not show yet. */
  add(node: NodeId, bytes: number, replicas: number): void {
    this.#setUse(node, plus(this.#useOf(node), bytes, replicas));
  }

  /** By which share the node's data can grow before the node reaches its write limit. */
  marginOf(node: NodeId): number {
    const { spareBytes, dataBytes } = this.#useOf(node);
    return spareBytes / Math.max(1, dataBytes);
  }

  /** True if the node is known to lack the resources for a replica of the group, and `margin` to grow afterwards. */
  lacks(node: NodeId, group: GroupId, margin = GROWTH_MARGIN): boolean {
    if (!this.#counts.has(node)) return false;
    const use = plus(this.#useOf(node), this.bytesOf(group), 1);
    return use.replicas > use.maxReplicas || (group !== CONTROLLER_GROUP && missingBytes(use, margin) > 0);
  }

  /** True if the node is known to have those resources. Neither this nor `lacks` holds without a measurement. */
  fits(node: NodeId, group: GroupId, margin = GROWTH_MARGIN): boolean {
    const isMeasured = group === CONTROLLER_GROUP || (this.capacity.disks.has(node) && this.#sizes.has(group));
    return isMeasured && !this.lacks(node, group, margin);
  }

  /** Says what the nodes lack for further replicas that take `bytesOn(node)` together, or returns null. */
  shortageFor(nodes: readonly NodeId[], bytesOn: (node: NodeId) => number, replicas = 1, margin = GROWTH_MARGIN) {
    const known = [...this.#counts.keys()].flatMap((node) =>
      nodes.includes(node) ? [[node, this.#useOf(node)] as const] : [],
    );
    const grown = known.map(([node, earlier]) => ({ node, earlier, use: plus(earlier, bytesOn(node), replicas) }));
    return this.#describe(grown, margin);
  }

  /**
   * Says which resources are missing, or returns null if none are. Only the nodes that use more than in `before` count,
   * so that an overfull cluster can still shrink.
   */
  shortageSince(before: Headroom): string | null {
    const uses = [...this.#counts.keys()].map((node) => ({
      node,
      use: this.#useOf(node),
      earlier: before.#useOf(node),
    }));
    return this.#describe(uses, GROWTH_MARGIN);
  }

  #describe(uses: readonly { node: NodeId; use: Use; earlier: Use }[], margin: number): string | null {
    const [first, ...others] = uses.filter(
      ({ use, earlier }) => use.replicas > Math.max(earlier.replicas, use.maxReplicas),
    );
    if (first !== undefined) {
      const rest = others.length === 0 ? '' : ` (also over capacity: ${others.map(({ node }) => node).join(', ')})`;
      return `${this.capacity.describeExcess(first.node, first.use.replicas)}, or add nodes${rest}`;
    }
    const sizes = uses
      .filter(({ use, earlier }) => use.spareBytes < earlier.spareBytes && missingBytes(use, margin) > 0)
      .map(({ node, use }) => [nodeOfWorker(node), formatSize(missingBytes(use, margin))] as const);
    const [short, ...more] = [...new Map(sizes)].map(([node, size]) => ({ node, size }));
    if (short === undefined) return null;
    const named = more.slice(0, MAX_NAMED_NODES - 1).map(({ node, size }) => `, ${node} needs ${size}`);
    const rest = more.length > named.length ? ` (${more.length + 1} nodes in all)` : '';
    return `${short.node} has too little free disk space and needs ${short.size} more${named.join('')}${rest}`;
  }
}
