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
import type { MembersService } from '../replica/members-service.js';
import type { ShardClient } from '../replica/shard-client.js';
import { type LeaderResponse, leaderAnswers, type ShardQuery } from '../replica/shard-methods.js';
import { Method, type Rpc } from '../rpc/rpc.js';
import { callJson, handleJson } from '../rpc/typed-rpc.js';
import { delay, withTimeout } from '../rpc/waiting.js';

const ATTEMPT_MS = 1_000;
const RECLAIM_PAUSE_MS = 250;
/** A mark that nobody waits for changes nothing. */
const NOBODYS_MARK = 'nobody';

const statusRequestSchema = z.object({ group: z.number() });
/** `sound`: the id of the replica there that works; null: there is none. */
const statusAnswerSchema = z.object({ hosted: z.boolean(), sound: z.number().nullable() });
type Status = z.infer<typeof statusAnswerSchema>;

export interface ShardPortOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly caller: ShardClient;
  readonly room: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  /** What this node says of the groups that it leads itself. */
  readonly members: MembersService;
  /** The node has been silent for so long that nobody should wait for it. */
  readonly down: (node: NodeId) => boolean;
  readonly failed: (error: unknown) => void;
}

export class ShardPortAdapter implements ShardPort {
  readonly #options: ShardPortOptions;

  constructor(options: ShardPortOptions) {
    this.#options = options;
    handleJson(
      options.rpc,
      Method.NodeStatus,
      statusRequestSchema,
      async ({ group }) => this.#own(group),
      options.failed,
    );
  }

  slotCommand(shard: GroupId, command: SlotCommand, timeoutMs: number): Promise<SlotResponse> {
    const request = { shard, command };
    return this.#options.caller.ask(
      shard,
      Method.SlotCommand,
      () => request,
      leaderAnswers.slotCommand,
      (service) => service.slotCommand(request),
      timeoutMs,
      ATTEMPT_MS,
    );
  }

  copy(order: CopyRequest, timeoutMs: number): Promise<CopyResponse> {
    // A copy rests as long as its time allows: a leader that is found late has only what is left of it.
    const request = (leftMs: number) => ({ ...order, timeout_ms: Math.round(leftMs) });
    return this.#options.caller.ask(
      order.from,
      Method.Copy,
      request,
      leaderAnswers.copy,
      (service, leftMs) => service.copy(request(leftMs)),
      timeoutMs,
    );
  }

  cutOver(order: CutoverRequest, timeoutMs: number): Promise<CutoverResponse> {
    return this.#options.caller.ask(
      order.from,
      Method.CutOver,
      () => order,
      leaderAnswers.cutOver,
      (service) => service.cutOver(order),
      timeoutMs,
      // Slots may be frozen: another member may lead them meanwhile.
      timeoutMs / 2,
    );
  }

  slotStats(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<readonly SlotStats[]> {
    return this.#query({ kind: 'stats', shard, slots }, leaderAnswers.stats, timeoutMs);
  }

  purged(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<boolean> {
    return this.#query({ kind: 'purged', shard, slots }, leaderAnswers.flag, timeoutMs);
  }

  async ready(shard: GroupId, timeoutMs: number): Promise<void> {
    await this.#query({ kind: 'ready', shard }, leaderAnswers.done, timeoutMs);
  }

  async probeCommit(shard: GroupId, timeoutMs: number): Promise<void> {
    await this.#query({ kind: 'mark', shard, token: NOBODYS_MARK }, leaderAnswers.index, timeoutMs);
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
    const query: ShardQuery = { kind: 'reclaim', shard, run };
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
  async #reclaimAt(node: NodeId, query: ShardQuery, timeoutMs: number): Promise<boolean> {
    const { caller, clock, rpc, self } = this.#options;
    if (node === self) {
      const answer = await withTimeout(clock, caller.local.query(query), timeoutMs, null);
      return answer?.ok === true;
    }
    const called = await callJson(rpc, node, Method.ShardQuery, query, leaderAnswers.done, timeoutMs);
    return called.kind === 'answer' && called.value.ok;
  }

  #query<T>(query: ShardQuery, answer: z.ZodType<LeaderResponse<T>>, timeoutMs: number): Promise<T> {
    return this.#options.caller.ask(
      query.shard,
      Method.ShardQuery,
      () => query,
      answer,
      async (service) => (await service.query(query)) as LeaderResponse<T>,
      timeoutMs,
    );
  }

  membership(group: GroupId, timeoutMs: number): Promise<Membership> {
    const { caller, members } = this.#options;
    const here = (): Promise<LeaderResponse<Membership>> => members.membership(group);
    const request = () => ({ kind: 'membership', group });
    return caller.ask(group, Method.Members, request, leaderAnswers.membership, here, timeoutMs, ATTEMPT_MS);
  }

  memberStep(group: GroupId, seenAt: Index, step: MemberStep, timeoutMs: number): Promise<MemberStepResponse> {
    const { caller, members } = this.#options;
    const here = async (): Promise<LeaderResponse<MemberStepResponse>> => members.step(group, seenAt, step);
    const request = () => ({ kind: 'step', group, seenAt, step });
    return caller.ask(group, Method.Members, request, leaderAnswers.step, here, timeoutMs, ATTEMPT_MS);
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
    const called = await callJson(rpc, node, Method.NodeStatus, { group }, statusAnswerSchema, timeoutMs);
    return called.kind === 'answer' ? called.value : null;
  }
}
