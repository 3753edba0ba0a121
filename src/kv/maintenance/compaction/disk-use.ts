/** Asks the nodes how much disk space they have, and how much their replicas take. */
import * as z from 'zod';
import { type DiskSpace, type GroupId, type NodeId, spareBytes } from '../../../raft/index.js';
import { CONTROLLER_GROUP, groupsOf, type ShardMap } from '../../../shardctrl/index.js';
import type { DiskSpaceGuard } from '../../cluster/map/disk-space-guard.js';
import type { Components } from '../../cluster/replica/components.js';
import { kvMachineOf } from '../../cluster/replica/state-access.js';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.js';
import { stateBytesOf } from './compactor.js';

const TIMEOUT_MS = 1_000;
/** A replica that only just fits would soon be given up again. */
const GROWTH_FACTOR = 1.1;
/** Bounds the index rows and the framing of a key. */
const KEY_OVERHEAD_BYTES = 64;

const diskUse = z.object({
  freeBytes: z.number(),
  /** What can be written before the disk is nearly full. */
  spareBytes: z.number(),
  /** `copyBytes` estimates the size of a new copy, which has no garbage. */
  replicas: z.array(z.object({ group: z.int(), bytes: z.number(), copyBytes: z.number() })),
});
const diskUseMethod = defineMethod(Method.DiskUse, z.object({}), diskUse);

export type Disks = ReadonlyMap<NodeId, z.infer<typeof diskUse>>;

interface DiskUseOptions extends Components<'self' | 'liveness' | 'host' | 'rpc'> {
  readonly diskGuard: DiskSpaceGuard;
  readonly diskSpace: () => DiskSpace;
}

export class DiskUse {
  readonly #options: DiskUseOptions;

  constructor(options: DiskUseOptions) {
    const { self, host, rpc, diskGuard, diskSpace } = options;
    this.#options = options;
    rpc.serve(diskUseMethod, async () => ({
      freeBytes: diskSpace().freeBytes,
      spareBytes: diskGuard.isNearlyFull(self) ? 0 : spareBytes(diskSpace()),
      replicas: await Promise.all(host.groups().map((group) => this.#sizeOf(group))),
    }));
  }

  async #sizeOf(group: GroupId) {
    const { host } = this.#options;
    const bytes = await stateBytesOf(host, group);
    const replica = host.get(group);
    if (group === CONTROLLER_GROUP || replica?.failure !== null) return { group, bytes, copyBytes: bytes };
    // The files still hold deleted data for a while, and the records' size ignores compression. Both are upper bounds.
    const machine = kvMachineOf(replica);
    const served = machine.servedTotals();
    const recordBytes = 2 * (served.bytes + machine.history.bytes) + KEY_OVERHEAD_BYTES * served.keys;
    return { group, bytes, copyBytes: Math.min(bytes, recordBytes) };
  }

  /** Omits the nodes that do not respond in time. */
  async gather(map: ShardMap, timeoutMs = TIMEOUT_MS): Promise<Disks> {
    const { self, liveness, rpc } = this.#options;
    const nodes = map.nodes.map(({ id }) => id).filter((id) => id === self || liveness.isReachable(id));
    const limitMs = Math.min(timeoutMs, TIMEOUT_MS);
    const results = await Promise.all(nodes.map((node) => rpc.request(node, diskUseMethod, {}, limitMs)));
    return new Map(results.flatMap((result, i) => (result.kind === 'reply' ? [[nodes[i]!, result.value]] : [])));
  }

  /** Whether the node has space for a replica of the group and for those that it is receiving. Null if unknown. */
  async fits(map: ShardMap, group: GroupId, node: NodeId): Promise<boolean | null> {
    const disks = await this.gather(map);
    let neededBytes = 0;
    for (const [id, { members, joining }] of groupsOf(map)) {
      if (id !== group && !joining.some((learner) => learner.node === node)) continue;
      const sizes = members.flatMap(
        (member) => disks.get(member.node)?.replicas.find((replica) => replica.group === id)?.copyBytes ?? [],
      );
      if (sizes.length === 0) return null;
      // A member that lags may have much less.
      neededBytes += Math.max(...sizes);
    }
    const disk = disks.get(node);
    return disk === undefined ? null : GROWTH_FACTOR * neededBytes < disk.spareBytes;
  }
}
