/** Asks the nodes how much disk space they have and how much their replicas take, and checks commands against that. */
import * as z from 'zod';
import { type DiskSpace, type GroupId, type NodeId, spareBytes } from '../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  type ControllerCommand,
  type ControllerStateMachine,
  commandCheck,
  type DemandView,
  type ShardMap,
} from '../../../shardctrl/index.ts';
import type { DiskSpaceGuard } from '../../cluster/capacity/disk-space-guard.ts';
import type { Components } from '../../cluster/components.ts';
import type { ShortageCheck } from '../../cluster/map/controller-service.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import { stateBytesOf } from './compactor.ts';

const TIMEOUT_MS = 1_000;
/** Leaves time for the proposal within the timeout of a caller such as a stopping node. */
const COMMAND_TIMEOUT_MS = 600;
/** A busy disk must not keep its node from responding, or its shards could not be repaired. */
const FILES_TIMEOUT_MS = 400;
/** Bounds the index rows and the framing of a key. */
const KEY_OVERHEAD_BYTES = 64;

const diskUse = z.object({
  /** What can be written before the disk is nearly full. */
  spareBytes: z.number(),
  /** What was deducted from it for the cleanup. Release 0.7.0 omits it. */
  cleanupBytes: z.number().optional(),
  /** `copyBytes` estimates the size of a new copy, which has no garbage. */
  replicas: z.array(z.object({ group: z.int(), bytes: z.number(), copyBytes: z.number() })),
});
const diskUseMethod = defineMethod(Method.DiskUse, z.object({}), diskUse);

interface DiskUseOptions extends Components<'self' | 'clock' | 'capacity' | 'liveness' | 'host' | 'rpc'> {
  readonly diskGuard: DiskSpaceGuard;
  readonly diskSpace: () => DiskSpace;
}

export class DiskUse {
  readonly #options: DiskUseOptions;
  /** The measurements in flight for commands. A scale-down sends a command per node at once, and each needs all nodes. */
  readonly #measuring = new Map<ShardMap['nodes'], Promise<DemandView>>();

  constructor(options: DiskUseOptions) {
    const { self, host, rpc, diskGuard, diskSpace } = options;
    this.#options = options;
    rpc.serve(diskUseMethod, async () => {
      const replicas = await Promise.all(host.groups().map((group) => this.#sizeOf(group)));
      // A quota makes a disk full without showing in its free space.
      const limitBytes = diskGuard.isNearlyFull(self) ? 0 : Number.POSITIVE_INFINITY;
      const cleanupBytes = replicas.reduce((sum, replica) => sum + (replica.cleanupBytes ?? 0), 0);
      const space = diskSpace();
      return {
        spareBytes: Math.min(limitBytes, spareBytes(space) - cleanupBytes),
        cleanupBytes,
        replicas,
      };
    });
  }

  async #sizeOf(group: GroupId) {
    const { host, clock } = this.#options;
    const replica = host.get(group);
    if (group === CONTROLLER_GROUP || replica?.failure !== null) return { group, bytes: 0, copyBytes: 0 };
    // The files still hold deleted data for a while, and the records' size ignores compression. Both are upper bounds.
    const machine = kvMachineOf(replica);
    const served = machine.servedTotals();
    const { phase, bytes: unownedBytes } = machine.unowned;
    const recordBytes = 2 * (served.bytes + unownedBytes + machine.history.bytes) + KEY_OVERHEAD_BYTES * served.keys;
    const bytes = await withTimeout(clock, stateBytesOf(host, group), FILES_TIMEOUT_MS, recordBytes);
    // After a split, each shard rewrites the rows that it keeps, and the files that both share are freed only at the end.
    // That space is still free, but the next split or repair must not count on it.
    const cleanupBytes = phase === null ? 0 : Math.min(bytes / 2, served.bytes, unownedBytes);
    return { group, bytes, copyBytes: Math.min(bytes, recordBytes), cleanupBytes };
  }

  /** Measures the resources of the nodes that respond in time. */
  async measure(map: ShardMap, timeoutMs = TIMEOUT_MS): Promise<DemandView> {
    const { self, liveness, rpc, capacity } = this.#options;
    const healthy = (node: NodeId): boolean => node === self || liveness.isReachable(node);
    const nodes = map.nodes.map(({ id }) => id).filter(healthy);
    const { replies } = await gather(rpc, nodes, diskUseMethod, {}, Math.min(timeoutMs, TIMEOUT_MS));
    return { map, healthy, capacity: capacity.with(map, replies) };
  }

  /**
   * Measures the nodes, and returns a function that says which resources they lack for a command, if any. Returns null
   * for a command that places no data. Other faults are left to the state machine.
   */
  async prepareCheck(state: ControllerStateMachine, command: ControllerCommand): Promise<ShortageCheck | null> {
    const [map, check] = [state.map(), commandCheck(state, command)];
    if (map === null || check === null) return null;
    const measured =
      this.#measuring.get(map.nodes) ??
      this.measure(map, COMMAND_TIMEOUT_MS).finally(() => this.#measuring.delete(map.nodes));
    this.#measuring.set(map.nodes, measured);
    const view = await measured;
    // Other commands may have been applied since the measurement began.
    return () => check({ ...view, map: state.map()!, isMissing: (node) => this.#options.liveness.isMissing(node) });
  }
}
