/**
 * From a key to its answer: slot → shard → leader, here or on another node; and patience, up to the deadline, with
 * elections, moving slots and older maps. A write is sent again only after a definite refusal or where it has an
 * idempotency key; a read freely.
 *
 * One timer serves all operations; a waiting one is also woken by a newer map, by news of its slot, or by a change of leadership.
 */

import type { Clock, GroupId, NodeId, ProposalRejection, Replica, ReplicaHost, Timer } from '../../raft/index.js';
import { SlotState, shardName } from '../../shardctrl/index.js';
import type { GetRequest, KvOutcome, KvRequest, RequestContext } from '../api/index.js';
import type { ClusterClock } from '../cluster/cluster-clock.js';
import type { DiskSpaceGuard } from '../cluster/disk-space-guard.js';
import type { LeaderCache } from '../cluster/leader-cache.js';
import type { ProposalClock } from '../cluster/proposal-clock.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import type { RequestCounter } from '../load/load-meter.js';
import { refusalOf } from '../replica/slot-rejection.js';
import { kvMachineOf, readStateSync } from '../replica/state-access.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';
import type { CallResult, Rpc } from '../rpc/rpc.js';
import { Method } from '../rpc/typed-rpc.js';
import {
  addsData,
  decodeLookup,
  decodeResult,
  encodeCommand,
  type KvResult,
  type LookupResult,
  type NotServing,
  stampCommand,
} from '../store/index.js';
import { AdaptiveTimeout } from './adaptive-timeout.js';
import { Admission } from './admission.js';
import { Attempt, type AttemptOwner } from './attempt.js';
import {
  decodeForwardReply,
  encodeGetRequest,
  encodeWriteRequest,
  type ForwardReply,
  type Refusal,
} from './forward-codec.js';
import { InflightRequests } from './inflight-requests.js';
import { LeaderSearch } from './leader-search.js';
import { Operation, type WaitReason } from './operation.js';
import { foundOutcome, writeOutcome } from './outcomes.js';

const SWEEP_MS = 20;
const RETRY_MS = 20;
/** After so many attempts, waiting ones look again only this often: at the latest `PATIENT_RETRY_MS` later, the sweep included. */
const PATIENT_AFTER = 10;
const PATIENT_RETRY_MS = 100;
/** By so much more patience is had with a leader for each time that a write was sent and may stand in its log. */
const PATIENCE_GROWTH = 4;
export const STALE_LIMIT_MS = 10_000;

export interface RouterOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
  readonly clusterClock: ClusterClock;
  readonly room: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  /** Told of what replicas here carry out; what is passed on is counted where it is carried out. */
  readonly load: RequestCounter;
  readonly stampOf: (shard: number) => ProposalClock;
  /** How long an attempt that may be repeated is waited for. */
  readonly attemptMs: number;
  /** Operations that may be under way at once; beyond it: `overloaded`. */
  readonly maxOperations: number;
  /** Of their values, likewise. */
  readonly inflightBytes: number;
  /** Members of the shard that are not healthy, in words; empty if all are. */
  readonly away: (shard: GroupId) => string;
}

const IDEMPOTENCY_CONFLICT = 'the Idempotency-Key was used for another request on this key within the last 10 minutes';

export class Router implements AttemptOwner {
  readonly #options: RouterOptions;
  readonly #active = new InflightRequests();
  readonly #admission: Admission;
  readonly #waiting = new Set<Operation>();
  readonly #answerTimes: AdaptiveTimeout;
  readonly #search: LeaderSearch;
  #sweeper: Timer | null = null;
  #wakeScheduled = false;
  #closed = false;

  constructor(options: RouterOptions) {
    this.#options = options;
    this.#admission = new Admission(
      { operations: options.maxOperations, bytes: options.inflightBytes },
      () => options.maps.map?.shards.length ?? 0,
    );
    this.#answerTimes = new AdaptiveTimeout(options.attemptMs);
    this.#search = new LeaderSearch(options, () => this.wake());
    options.maps.onChange(() => this.wake());
  }

  get active(): number {
    return this.#active.size;
  }

  /** How many requests it has ever let in. */
  get admitted(): number {
    return this.#admission.admitted;
  }

  execute(request: KvRequest, context: RequestContext, done: (outcome: KvOutcome) => void): void {
    const command = request.kind === 'get' ? null : encodeCommand(request, 0);
    const operation = new Operation(request, context, command, this.#options.clock, done);
    if (this.#closed) return operation.fail({ code: 'unavailable', detail: 'this node is shutting down' });
    operation.admittedFor = this.#options.maps.ownerOf(operation.slot);
    const crowded = this.#admission.enter(operation.admittedFor, operation.value_bytes);
    if (crowded !== null) return operation.fail({ code: 'overloaded', detail: crowded });
    this.#active.add(operation);
    this.#sweeper ??= this.#options.clock.after(SWEEP_MS, () => this.#sweep());
    this.#attempt(operation);
  }

  /** A leader was elected, a map arrived: what waits tries again, all in one turn. */
  wake(): void {
    if (this.#wakeScheduled || this.#waiting.size === 0) return;
    this.#wakeScheduled = true;
    this.#options.clock.soon(() => {
      this.#wakeScheduled = false;
      for (const operation of [...this.#waiting]) this.#attempt(operation);
    });
  }

  close(): void {
    this.#closed = true;
    this.#sweeper?.cancel();
    const active = this.#active.all();
    this.#active.clear();
    this.#admission.clear();
    this.#waiting.clear();
    for (const operation of active) operation.abandon(this.#options.maps.epoch, 'this node is shutting down');
  }

  // ------------------------------------------------------------------------------------------------------------- attempts

  #attempt(operation: Operation): void {
    if (operation.finished || this.#closed) return;
    if (operation.isWrite && this.#isBygone(operation)) return this.#abandon(operation);
    this.#waiting.delete(operation);
    operation.shard = this.#options.maps.ownerOf(operation.slot);
    if (operation.shard === 0) return this.#wait(operation, { kind: 'no_map' });
    operation.attempt++;
    if (operation.isWrite) this.#attemptWrite(operation);
    else this.#attemptRead(operation, operation.request as GetRequest);
  }

  /**
   * It may have come over a minute ago. Where this process stood still meanwhile, it has just found it in a socket, from a client that may have
   * gone since; or it waited here, and its deadline has not been looked at yet.
   */
  #isBygone(operation: Operation): boolean {
    return operation.overslept || this.#options.host.maxMessageAgeMs() > MAX_REQUEST_AGE_MS;
  }

  #attemptWrite(operation: Operation): void {
    const { self, leaders } = this.#options;
    const { shard } = operation;
    if (leaders.leaderOf(shard) === self && leaders.localReplica(shard)?.isLeader === true)
      return this.#proposeHere(operation);
    if (operation.context.noForward) return this.#notHere(operation);
    const to = this.#search.whom(shard, operation.attempt);
    if (to === null) return this.#wait(operation, { kind: 'no_leader', shard });
    this.#forward(operation, to, Method.Write, encodeWriteRequest(shard, operation.slot, operation.command!));
  }

  #proposeHere(operation: Operation): void {
    const replica = this.#options.host.get(operation.shard)!;
    const machine = kvMachineOf(replica);
    const refusal = replica.isReadyLeader ? refusalOf(machine, operation.slot) : null;
    if (refusal !== null) return this.#notServing(operation, refusal);
    if (addsData(operation.command!) && !this.#options.room.acceptsWrites(operation.shard)) {
      return this.#wait(operation, { kind: 'disk_full', shard: operation.shard });
    }
    // An earlier attempt's buffer may stand in a log: it must not change any more.
    const command = operation.attempt === 1 ? operation.command! : Buffer.from(operation.command!);
    const stamps = this.#options.stampOf(operation.shard);
    if (stamps.mustDefer(command, machine.clockMs)) {
      return this.#wait(operation, { kind: 'clock_unsure', shard: operation.shard });
    }
    stampCommand(command, stamps.next(machine.clockMs));
    replica.propose(command, this.#sent(operation, this.#options.self));
  }

  #attemptRead(operation: Operation, request: GetRequest): void {
    const { maps, self, leaders } = this.#options;
    const { shard, attempt } = operation;
    const staleMs =
      request.consistency === 'stale' ? Math.min(request.maxStalenessMs ?? STALE_LIMIT_MS, STALE_LIMIT_MS) : null;
    if (operation.context.noForward) return this.#readHere(operation, staleMs);
    const replica = this.#options.leaders.localReplica(shard);
    if (replica !== undefined) {
      // Every other attempt goes elsewhere: this replica may be the one that is cut off, or behind.
      const turn = attempt % 2 === 1;
      if (staleMs !== null && turn && replica.stalenessMs() <= staleMs) return this.#answerStale(operation, replica);
      // Also for a stale read: a leader that no quorum has confirmed lately enough asks it, and no answer is fresher.
      const here =
        staleMs === null
          ? replica.isLeader || (turn && replica.leaderNode !== null && leaders.canConfirmRead(replica))
          : turn && replica.isLeader;
      if (here) return replica.read(this.#sent(operation, self));
    }
    const reason: WaitReason = staleMs === null ? { kind: 'no_leader', shard } : { kind: 'too_old', shard };
    const others = maps.replicasOf(shard).filter((node) => node !== self);
    const leader = leaders.leaderOf(shard);
    // Each in turn, also where every other attempt is made here.
    const next = others[(replica === undefined ? attempt : Math.floor(attempt / 2)) % others.length];
    const to = leader !== null && leader !== self && attempt <= 2 ? leader : next;
    if (to === undefined) return this.#wait(operation, reason);
    const body = encodeGetRequest({ shard, maxStaleness_ms: staleMs, key: request.key });
    this.#forward(operation, to, Method.Get, body);
  }

  /** Not to be passed on: what is to be up to date the leader answers, as it does writes; what may be stale, any replica. */
  #readHere(operation: Operation, staleMs: number | null): void {
    const { shard } = operation;
    const replica = this.#options.leaders.localReplica(shard);
    if (replica === undefined || (staleMs === null && !replica.isLeader)) return this.#notHere(operation);
    if (staleMs !== null && replica.stalenessMs() <= staleMs) return this.#answerStale(operation, replica);
    if (replica.isLeader) return replica.read(this.#sent(operation, this.#options.self));
    this.#wait(operation, { kind: 'too_old', shard });
  }

  /** By what is applied here; where that cannot be read, the replica is at its end, and another is asked. */
  #answerStale(operation: Operation, replica: Replica): void {
    const found = readStateSync(replica, () => this.#lookUp(replica, operation));
    if (found === null) return this.#wait(operation, { kind: 'too_old', shard: operation.shard });
    this.#lookedUp(operation, found, 0, operation.shard, true);
  }

  /** Not to be passed on, and not led here: whose it is; or, where a replica here will hear of a leader, wait for one. */
  #notHere(operation: Operation): void {
    const { shard } = operation;
    const leader = this.#search.elsewhere(shard);
    if (leader !== null || this.#options.leaders.localReplica(shard) === undefined)
      return this.#wrongShard(operation, leader);
    this.#wait(operation, { kind: 'no_leader', shard });
  }

  #forward(operation: Operation, to: NodeId, method: Method, body: Buffer): void {
    const attempt = this.#sent(operation, to);
    const leftMs = operation.deadlineMs - this.#options.clock.monotonicMs();
    this.#options.rpc.call(to, method, body, leftMs + 100, (result) => attempt.answered(result));
  }

  #sent(operation: Operation, to: NodeId): Attempt {
    operation.out = true;
    operation.to = to;
    const now = this.#options.clock.monotonicMs();
    const patienceMs = operation.isWrite
      ? this.#options.attemptMs
      : this.#answerTimes.timeoutMs(to, now, operation.deadlineMs);
    operation.nextMs = now + patienceMs;
    if (operation.isWrite) operation.maybeApplied++;
    return new Attempt(this, operation, to, now);
  }

  // -------------------------------------------------------------------------------------------------------------- answers

  readReady(attempt: Attempt): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    const replica = this.#options.leaders.localReplica(shard);
    if (replica === undefined) return this.refused(attempt, 'not_leader');
    const { clockMs } = kvMachineOf(replica);
    this.#lookedUp(operation, this.#lookUp(replica, operation), clockMs, shard, attempt.current);
  }

  /** On this node's own replica. */
  #lookUp(replica: Replica, { request, slot }: Operation): LookupResult {
    const { load } = this.#options;
    const result = kvMachineOf(replica).lookup(request.key);
    if (result.kind !== 'not_serving' && load.countRead(slot)) load.sampleKey(request.key);
    return result;
  }

  answered(attempt: Attempt, result: CallResult): void {
    if (result.kind === 'reply' && !attempt.operation.isWrite) {
      const now = this.#options.clock.monotonicMs();
      this.#answerTimes.record(attempt.to, now - attempt.sentMs, now);
    }
    // Also where the caller has been answered: the next one is not to wait for the same silence.
    if (result.kind !== 'reply') this.#search.silent(attempt.shard, attempt.to, result.kind === 'unsent');
    if (attempt.operation.finished) return;
    if (result.kind === 'reply') return this.#forwarded(attempt, decodeForwardReply(result.body));
    if (result.kind === 'unsent') this.refused(attempt, 'not_leader');
    else this.unknown(attempt);
  }

  #forwarded(attempt: Attempt, reply: ForwardReply): void {
    const { operation, shard, to } = attempt;
    if (reply.kind === 'unknown') return this.unknown(attempt);
    if (reply.kind === 'refused') {
      const named = this.#search.refused(shard, to, LEADERS_SAY.includes(reply.reason), reply.leader);
      if (reply.reason === 'too_old') return this.#retryLater(attempt, { kind: 'too_old', shard });
      const reason = reply.reason === 'not_here' ? 'not_leader' : reply.reason;
      // Whom it names is asked at once, but not for ever: two nodes may name each other.
      const follows = operation.attempt < 3 || (named === 'doubted' && operation.isWrite);
      this.#refused(attempt, reason, named !== 'nobody' && follows);
    } else if (operation.isWrite) {
      this.#search.answered(shard, to);
      const result = decodeResult(reply.body);
      if (result.kind === 'undecodable') this.unknown(attempt);
      else this.applied(attempt, result);
    } else {
      const found = decodeLookup(reply.body);
      if (found.kind === 'undecodable') this.unknown(attempt);
      else this.#lookedUp(operation, found, reply.clock_ms, shard, attempt.current);
    }
  }

  applied(attempt: Attempt, result: unknown): void {
    const { operation } = attempt;
    const answer = result as KvResult;
    if (attempt.to === this.#options.self && answer.kind !== 'not_serving') this.#countWrite(operation);
    if (operation.finished) return;
    switch (answer.kind) {
      case 'stored':
      case 'deleted':
      case 'missing':
      case 'precondition_failed':
        return this.#finish(operation, writeOutcome(answer, attempt.shard));
      case 'conflict':
        return this.#fail(operation, 'conflict', IDEMPOTENCY_CONFLICT);
      case 'not_serving':
        operation.maybeApplied--;
        if (attempt.current) this.#notServing(operation, answer);
        return;
      case 'malformed':
        return this.#fail(operation, 'internal', `the shard did not understand the command: ${answer.detail}`);
      default:
        return this.#fail(operation, 'internal', `unexpected answer of the shard: ${answer.kind}`);
    }
  }

  /** Not before: what a full disk or an overloaded engine refuses is sent again and again, and no load of the slot's. */
  #countWrite({ slot, request }: Operation): void {
    const { load } = this.#options;
    if (load.countWrite(slot)) load.sampleKey(request.key);
  }

  /** `clock_ms` 0: of this node's own replica, not asked for. */
  #lookedUp(operation: Operation, result: LookupResult, clockMs: number, shard: GroupId, current: boolean): void {
    if (operation.finished) return;
    switch (result.kind) {
      case 'found': {
        const { expires_ms: expiresMs } = result.record;
        if (this.#isOverdue(operation, expiresMs)) return this.#waitForExpiry(operation, shard, current);
        const expiresInMs = expiresMs === 0 ? null : this.#expiresInMs(expiresMs, clockMs);
        return this.#finish(operation, foundOutcome(result.record, expiresInMs, shard));
      }
      case 'missing':
        return this.#finish(operation, { kind: 'missing', shard: shardName(shard) });
      case 'not_serving':
        if (current) this.#notServing(operation, result);
        return;
    }
  }

  /** Who takes an older state takes what was there then. */
  #isOverdue({ request }: Operation, expiresMs: number): boolean {
    return request.kind === 'get' && request.consistency !== 'stale' && this.#options.clusterClock.isOverdue(expiresMs);
  }

  /** It is not told as if it were there; nor as gone, since by another node's clock it may still be there. */
  #waitForExpiry(operation: Operation, shard: GroupId, current: boolean): void {
    if (!current) return;
    operation.out = false;
    this.#wait(operation, { kind: 'overdue', shard });
  }

  #expiresInMs(expiresMs: number, clockMs: number): number {
    return Math.max(1, Math.ceil(expiresMs - Math.max(clockMs, this.#options.clusterClock.nowMs())));
  }

  #notServing(operation: Operation, refusal: NotServing): void {
    operation.out = false;
    const { shard, slot } = operation;
    const { maps } = this.#options;
    // A replica that is still behind the Install says nothing of its shard.
    if (refusal.state !== SlotState.Importing) maps.dropHint(slot, shard);
    // The newer map may have come while the older one's owner was asked.
    if (maps.ownerOf(slot) !== shard) return this.#attempt(operation);
    if (operation.context.noForward && refusal.state === SlotState.None) {
      return this.#wrongShard(operation, this.#search.elsewhere(shard));
    }
    const phase = PHASES[refusal.state] ?? 'unknown';
    this.#wait(operation, { kind: 'slot_moving', shard, phase, move: refusal.move });
  }

  refused(attempt: Attempt, reason: ProposalRejection): void {
    this.#refused(attempt, reason, false);
  }

  #refused(attempt: Attempt, reason: ProposalRejection | 'clock_unsure', again: boolean): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    if (operation.isWrite) operation.maybeApplied--;
    if (!attempt.current) return;
    const kind = TELLING.find((telling) => telling === reason) ?? 'no_leader';
    if (again && kind === 'no_leader') {
      operation.out = false;
      return this.#attempt(operation);
    }
    this.#retryLater(attempt, { kind, shard });
  }

  unknown(attempt: Attempt): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    if (operation.repeatable) return this.#retryLater(attempt, { kind: 'no_leader', shard });
    const detail = `shard ${shardName(shard)} lost its leader, or the connection to it broke, while the write was under way: it may or may not have been applied`;
    this.#fail(operation, 'outcome_unknown', detail);
  }

  #retryLater(attempt: Attempt, reason: WaitReason): void {
    if (!attempt.current) return;
    attempt.operation.out = false;
    this.#wait(attempt.operation, reason);
  }

  /**
   * What it waits for wakes it, where this node sees that: a newer map, slots that have arrived, a leader, a step of a move at a shard that it leads. Else it
   * looks again, less often the longer it takes: a thaw at another node is seen within 100 ms.
   */
  #wait(operation: Operation, reason: WaitReason): void {
    operation.waiting = reason;
    const retryMs = operation.attempt > PATIENT_AFTER ? PATIENT_RETRY_MS - SWEEP_MS : RETRY_MS;
    operation.nextMs = this.#options.clock.monotonicMs() + retryMs;
    this.#waiting.add(operation);
  }

  #wrongShard(operation: Operation, leader: NodeId | null): void {
    this.#forget(operation);
    operation.wrongShard(this.#options.maps.epoch, leader);
  }

  #abandon(operation: Operation): void {
    this.#forget(operation);
    operation.abandon(this.#options.maps.epoch, 'this node has slept or stood still meanwhile');
  }

  #finish(operation: Operation, outcome: KvOutcome): void {
    this.#forget(operation);
    operation.finish(outcome);
  }

  #fail(operation: Operation, code: 'conflict' | 'internal' | 'outcome_unknown', detail: string): void {
    this.#forget(operation);
    operation.fail({
      code,
      detail,
      shard: shardName(operation.shard),
      slot: operation.slot,
      epoch: this.#options.maps.epoch,
    });
  }

  #forget(operation: Operation): void {
    if (this.#active.delete(operation)) this.#admission.leave(operation.admittedFor, operation.value_bytes);
    this.#waiting.delete(operation);
  }

  /**
   * A write that stands in the log of who leads is answered by that log: to propose it again would only add to what keeps it
   * waiting, until the disk does nothing but write repetitions. In this node's own log it is certain to stand. Another node may have
   * let it fall, so it is asked again, but less and less often, as long as it is known to lead.
   */
  #mayRepeat(operation: Operation, nowMs: number): boolean {
    if (!operation.out) return true;
    if (!operation.repeatable) return false;
    const { shard, to, maybeApplied, nextMs } = operation;
    const { self, leaders, attemptMs } = this.#options;
    if (!operation.isWrite) return true;
    if (to === self) return leaders.localReplica(shard)?.isLeader !== true;
    return leaders.leaderOf(shard) !== to || nowMs >= nextMs + attemptMs * (PATIENCE_GROWTH ** maybeApplied - 1);
  }

  // ---------------------------------------------------------------------------------------------------------------- timer

  #sweep(): void {
    this.#sweeper = null;
    const now = this.#options.clock.monotonicMs();
    for (const operation of this.#active.all()) {
      if (operation.finished) {
        this.#forget(operation);
      } else if (operation.deadlineMs <= now) {
        this.#forget(operation);
        operation.expire(this.#options.maps.epoch, this.#options.away(operation.shard));
      } else if (operation.nextMs <= now && this.#mayRepeat(operation, now)) {
        this.#attempt(operation);
      }
    }
    if (this.#active.size > 0 && !this.#closed) {
      this.#sweeper = this.#options.clock.after(SWEEP_MS, () => this.#sweep());
    }
  }
}

/** Refusals that say why; the others come to not being the leader. */
const TELLING = ['overloaded', 'disk_full', 'clock_unsure'] as const;

/** Refusals of one that leads. To forget it for them would have all that waits for it sent again, just when it is busy. */
const LEADERS_SAY: readonly Refusal[] = [...TELLING, 'transferring'];

const PHASES: Readonly<Record<number, string>> = {
  [SlotState.None]: 'not_owned',
  [SlotState.Own]: 'owned',
  [SlotState.Exporting]: 'exporting',
  [SlotState.Frozen]: 'frozen',
  [SlotState.Purging]: 'moved',
  [SlotState.Importing]: 'importing',
};
