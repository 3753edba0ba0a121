/** Implements the controller's `ShardPort` with RPCs to shard leaders and, for disk operations, to each member. */

import * as z from 'zod';
import type { GroupId, Index } from '../../../raft/index.ts';
import {
  type CopyRequest,
  type CopyResponse,
  type CutoverRequest,
  type CutoverResponse,
  type LeftoverReplicas,
  type MemberStep,
  type MemberStepResponse,
  type Membership,
  type ShardMember,
  type ShardPort,
  ShardUnavailable,
  type SlotCommand,
  type SlotRanges,
  type SlotResponse,
  type SlotStats,
  type UnownedRowHolders,
} from '../../../shardctrl/index.ts';
import type { DiskSpaceGuard } from '../../cluster/capacity/disk-space-guard.ts';
import type { Components } from '../../cluster/components.ts';
import { membersMethods } from '../../cluster/membership/members-methods.ts';
import { shardMethods } from '../../cluster/replica/shard-methods.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { expediteCleanup } from '../cleanup/cleanup-methods.ts';
import { SplitMembers } from './split-members.ts';

const ATTEMPT_MS = 1_000;
/** A checkpoint that no verification waits for is a no-op entry. */
const PROBE_CHECKPOINT_ID = 'nobody';

const statusRequestSchema = z.object({ group: z.number() });
/** `healthyReplica` is the id of the node's replica, or null if it has none or it is corrupt. */
const statusResponseSchema = z.object({ hosted: z.boolean(), healthyReplica: z.number().nullable() });
type Status = z.infer<typeof statusResponseSchema>;

const statusMethod = defineMethod(Method.NodeStatus, statusRequestSchema, statusResponseSchema);

export interface ShardPortOptions extends Components<'clock' | 'host' | 'rpc' | 'maps' | 'shardClient' | 'isDown'> {
  readonly diskGuard: Pick<DiskSpaceGuard, 'acceptsWrites'>;
}

export class ShardPortAdapter implements ShardPort {
  readonly splitStep: ShardPort['splitStep'];
  readonly #options: ShardPortOptions;

  constructor(options: ShardPortOptions) {
    this.#options = options;
    this.splitStep = new SplitMembers(options).run;
    options.rpc.serve(statusMethod, ({ group }) => this.#localStatus(group));
  }

  slotCommand(shard: GroupId, command: SlotCommand, timeoutMs: number): Promise<SlotResponse> {
    const request = { shard, command };
    return this.#options.shardClient.call(shard, shardMethods.slotCommand, request, timeoutMs, ATTEMPT_MS);
  }

  copy(request: CopyRequest, timeoutMs: number): Promise<CopyResponse> {
    // A copy throttles itself to fit its timeout, so a leader found late must be given only the remaining time.
    const withTimeout = (remainingMs: number) => ({ ...request, timeoutMs: Math.round(remainingMs) });
    return this.#options.shardClient.call(request.from, shardMethods.copy, withTimeout, timeoutMs);
  }

  cutOver(request: CutoverRequest, timeoutMs: number): Promise<CutoverResponse> {
    // Leave time to try a new leader, since the slots may already be frozen.
    return this.#options.shardClient.call(request.from, shardMethods.cutOver, request, timeoutMs, timeoutMs / 2);
  }

  slotStats(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<readonly SlotStats[]> {
    return this.#options.shardClient.call(shard, shardMethods.stats, { kind: 'stats', shard, slots }, timeoutMs);
  }

  purged(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<boolean> {
    return this.#options.shardClient.call(shard, shardMethods.purged, { kind: 'purged', shard, slots }, timeoutMs);
  }

  async ready(shard: GroupId, timeoutMs: number, level?: number): Promise<void> {
    await this.#options.shardClient.call(shard, shardMethods.ready, { kind: 'ready', shard, level }, timeoutMs);
  }

  async probeCommit(shard: GroupId, timeoutMs: number): Promise<void> {
    await this.#options.shardClient.call(
      shard,
      shardMethods.mark,
      { kind: 'mark', shard, token: PROBE_CHECKPOINT_ID },
      timeoutMs,
    );
  }

  async probeWritable(shard: GroupId, timeoutMs: number): Promise<void> {
    if (!this.#options.diskGuard.acceptsWrites(shard))
      throw new ShardUnavailable(`the disks of s${shard} are nearly full`);
    await this.probeCommit(shard, timeoutMs);
  }

  expediteCleanup(shard: GroupId, slots: SlotRanges): Promise<UnownedRowHolders> {
    return expediteCleanup(this.#options, shard, slots);
  }

  membership(group: GroupId, timeoutMs: number): Promise<Membership> {
    const request = { kind: 'membership', group } as const;
    return this.#options.shardClient.call(group, membersMethods.membership, request, timeoutMs, ATTEMPT_MS);
  }

  memberStep(group: GroupId, seenAt: Index, step: MemberStep, timeoutMs: number): Promise<MemberStepResponse> {
    const request = { kind: 'step', group, seenAt, step } as const;
    return this.#options.shardClient.call(group, membersMethods.step, request, timeoutMs, ATTEMPT_MS);
  }

  async isReplicaHealthy(group: GroupId, { node, replica }: ShardMember, timeoutMs: number): Promise<boolean | null> {
    const { rpc, isDown } = this.#options;
    const { replies } = await gather(rpc, [node], statusMethod, { group }, timeoutMs, isDown);
    const status = replies.get(node);
    return status === undefined ? null : status.healthyReplica === replica;
  }

  #localStatus(group: GroupId): Status {
    const { host } = this.#options;
    const replica = host.get(group);
    return { hosted: host.has(group), healthyReplica: replica?.failure === null ? replica.id : null };
  }

  async leftoverReplicas(
    shard: GroupId,
    members: readonly ShardMember[],
    timeoutMs: number,
  ): Promise<LeftoverReplicas> {
    const { rpc, isDown } = this.#options;
    const nodes = members.map(({ node }) => node);
    const { replies, missing } = await gather(rpc, nodes, statusMethod, { group: shard }, timeoutMs, isDown);
    return { hosting: nodes.filter((node) => replies.get(node)?.hosted), silent: missing };
  }
}
