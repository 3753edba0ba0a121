/** The controller's `ShardPort`, carried out by messages to the shards' leaders, or to all members where disks are meant. */

import * as z from 'zod';
import type { Clock, GroupId, Index, NodeId, ReplicaHost } from '../../raft/index.js';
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
} from '../../shardctrl/index.js';
import type { DiskSpaceGuard } from '../cluster/disk-space-guard.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import { membersMethods } from '../replica/members-methods.js';
import type { ShardClient } from '../replica/shard-client.js';
import { shardMethods } from '../replica/shard-methods.js';
import type { Rpc } from '../rpc/rpc.js';
import type { RequestOf } from '../rpc/typed-rpc.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import { delay } from '../rpc/waiting.js';

const ATTEMPT_MS = 1_000;
const RECLAIM_PAUSE_MS = 250;
/** A mark that nobody waits for changes nothing. */
const NOBODYS_MARK = 'nobody';

const statusRequestSchema = z.object({ group: z.number() });
/** `sound`: the id of the replica there that works; null: there is none. */
const statusAnswerSchema = z.object({ hosted: z.boolean(), sound: z.number().nullable() });
type Status = z.infer<typeof statusAnswerSchema>;

const statusMethod = defineMethod(Method.NodeStatus, statusRequestSchema, statusAnswerSchema);

export interface ShardPortOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly caller: ShardClient;
  readonly room: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  /** The node has been silent for so long that nobody should wait for it. */
  readonly down: (node: NodeId) => boolean;
}

export class ShardPortAdapter implements ShardPort {
  readonly #options: ShardPortOptions;

  constructor(options: ShardPortOptions) {
    this.#options = options;
    options.rpc.serve(statusMethod, ({ group }) => this.#own(group));
  }

  slotCommand(shard: GroupId, command: SlotCommand, timeoutMs: number): Promise<SlotResponse> {
    const request = { shard, command };
    return this.#options.caller.call(shard, shardMethods.slotCommand, request, timeoutMs, ATTEMPT_MS);
  }

  copy(order: CopyRequest, timeoutMs: number): Promise<CopyResponse> {
    // A copy rests as long as its time allows: a leader that is found late has only what is left of it.
    const request = (leftMs: number) => ({ ...order, timeout_ms: Math.round(leftMs) });
    return this.#options.caller.call(order.from, shardMethods.copy, request, timeoutMs);
  }

  cutOver(order: CutoverRequest, timeoutMs: number): Promise<CutoverResponse> {
    return this.#options.caller.call(
      order.from,
      shardMethods.cutOver,
      order,
      timeoutMs,
      // Slots may be frozen: another member may lead them meanwhile.
      timeoutMs / 2,
    );
  }

  slotStats(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<readonly SlotStats[]> {
    return this.#options.caller.call(shard, shardMethods.stats, { kind: 'stats', shard, slots }, timeoutMs);
  }

  purged(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<boolean> {
    return this.#options.caller.call(shard, shardMethods.purged, { kind: 'purged', shard, slots }, timeoutMs);
  }

  async ready(shard: GroupId, timeoutMs: number): Promise<void> {
    await this.#options.caller.call(shard, shardMethods.ready, { kind: 'ready', shard }, timeoutMs);
  }

  async probeCommit(shard: GroupId, timeoutMs: number): Promise<void> {
    await this.#options.caller.call(shard, shardMethods.mark, { kind: 'mark', shard, token: NOBODYS_MARK }, timeoutMs);
  }

  async probeWritable(shard: GroupId, timeoutMs: number): Promise<void> {
    if (!this.#options.room.acceptsWrites(shard)) throw new ShardUnavailable(`the disks of s${shard} are nearly full`);
    await this.probeCommit(shard, timeoutMs);
  }

  /**
   * One member after the other: it is work for disks that also serve. Members that are down, or cannot do it in time, are
   * passed over: they lose nothing by it, and give the space back after the next plan.
   */
  async reclaim(shard: GroupId, run: string, timeoutMs: number): Promise<void> {
    const { clock, maps, down } = this.#options;
    const deadline = clock.monotonicMs() + timeoutMs;
    const query: RequestOf<typeof shardMethods.reclaim> = { kind: 'reclaim', shard, run };
    const members = maps.membersOf(shard);
    const pending = new Set(members);
    let done = false;
    for (;;) {
      for (const node of pending) {
        // So long the others wait for it; one that hangs must not hold them up for ever.
        const untilMs = Math.min(deadline, clock.monotonicMs() + timeoutMs / members.length);
        let reclaimed = false;
        while (!reclaimed && !down(node) && clock.monotonicMs() < untilMs) {
          const leftMs = untilMs - clock.monotonicMs();
          reclaimed = await this.#reclaimAt(node, query, Math.min(leftMs, ATTEMPT_MS));
          if (!reclaimed) await delay(clock, RECLAIM_PAUSE_MS);
        }
        done ||= reclaimed;
        if (reclaimed || down(node)) pending.delete(node);
      }
      if (pending.size === 0 || clock.monotonicMs() + RECLAIM_PAUSE_MS >= deadline) break;
      await delay(clock, RECLAIM_PAUSE_MS);
    }
    if (!done) throw new ShardUnavailable(`no member of s${shard} has given its space back within ${timeoutMs} ms`);
  }

  /** Long work, asked for again and again: a node that has just started may have let the question fall. */
  async #reclaimAt(node: NodeId, query: RequestOf<typeof shardMethods.reclaim>, timeoutMs: number): Promise<boolean> {
    const called = await this.#options.rpc.request(node, shardMethods.reclaim, query, timeoutMs);
    return called.kind === 'reply' && called.value.ok;
  }

  membership(group: GroupId, timeoutMs: number): Promise<Membership> {
    return this.#options.caller.call(
      group,
      membersMethods.membership,
      { kind: 'membership', group },
      timeoutMs,
      ATTEMPT_MS,
    );
  }

  memberStep(group: GroupId, seenAt: Index, step: MemberStep, timeoutMs: number): Promise<MemberStepResponse> {
    return this.#options.caller.call(
      group,
      membersMethods.step,
      { kind: 'step', group, seenAt, step },
      timeoutMs,
      ATTEMPT_MS,
    );
  }

  async isReplicaHealthy(group: GroupId, { node, replica }: ShardMember, timeoutMs: number): Promise<boolean | null> {
    const status = await this.#status(node, group, timeoutMs);
    return status === null ? null : status.sound === replica;
  }

  #own(group: GroupId): Status {
    const { host } = this.#options;
    const replica = host.get(group);
    return { hosted: host.has(group), sound: replica?.damage === null ? replica.id : null };
  }

  async leftoverReplicas(
    shard: GroupId,
    members: readonly ShardMember[],
    timeoutMs: number,
  ): Promise<LeftoverReplicas> {
    const hosting: NodeId[] = [];
    const silent: NodeId[] = [];
    const ask = async ({ node }: ShardMember): Promise<void> => {
      const status = await this.#status(node, shard, timeoutMs);
      if (status?.hosted !== false) (status === null ? silent : hosting).push(node);
    };
    await Promise.all(members.map(ask));
    return { hosting, silent };
  }

  /** null: no answer. */
  async #status(node: NodeId, group: GroupId, timeoutMs: number): Promise<Status | null> {
    const { rpc, self, down } = this.#options;
    if (node === self) return this.#own(group);
    if (down(node)) return null;
    const called = await rpc.request(node, statusMethod, { group }, timeoutMs);
    return called.kind === 'reply' ? called.value : null;
  }
}
