/**
 * What a shard's leader does for the controller's driver and for other shards' leaders: slot commands and pages go into
 * its log, questions are answered from its applied state, copies run here. Disks are every member's own.
 */

import type { Clock, GroupId, NodeId, Replica, ReplicaHost } from '../../raft/index.js';
import {
  CONTROLLER_GROUP,
  type CopyResponse,
  type CutoverRequest,
  type CutoverResponse,
  ShardUnavailable,
  type SlotCommand,
  type SlotResponse,
  SlotState,
} from '../../shardctrl/index.js';
import type { DiskSpaceGuard } from '../cluster/disk-space-guard.js';
import type { LeaderResponse } from '../cluster/leader-call.js';
import type { ProposalClock } from '../cluster/proposal-clock.js';
import type { ShardClient } from '../replica/shard-client.js';
import { type CopyRequest, type OwnershipHint, shardMethods } from '../replica/shard-methods.js';
import { kvMachineOf, readState } from '../replica/state-access.js';
import type { Rpc } from '../rpc/rpc.js';
import type { RequestOf } from '../rpc/typed-rpc.js';
import { delay, propose, readBarrier, withTimeout } from '../rpc/waiting.js';
import { addsData, encodeCommand, type KvResult, type KvStateMachine, stampCommand } from '../store/index.js';
import {
  COPY_PAGE_BYTES,
  CopyPace,
  type CopyResult,
  copySlots,
  type Installer,
  Lulls,
  type NodeWork,
} from './index.js';
import { OrphanedMoves } from './orphaned-moves.js';
import { SingleFlight } from './single-flight.js';

const BARRIER_MS = 2_000;
const FROZEN_MS_MAX = 100;
const FROZEN_POLL_MS = 5;
const LEADS_POLL_MS = 500;
/** No commit that goes well takes longer. */
const STEP_MS_MAX = 500;
/** So long a page may take before it is sent again; then twice as long, and so on: disks and lines may be slow. */
const PAGE_MS = 2_000;

export interface ShardServiceOptions {
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly clock: Clock;
  readonly stampOf: (shard: GroupId) => ProposalClock;
  readonly caller: ShardClient;
  readonly room: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  /** A slot command has been applied here: what is held for its slots may go on. */
  readonly slotsChanged: () => void;
  /** Another shard serves these slots now, which this node's replica has given. */
  readonly arrived: (news: OwnershipHint) => void;
  /** Of this node's map. */
  readonly epoch: () => number;
  readonly work: NodeWork;
  /** Space of the shard is about to be given back here: nobody must hold on to an older state of it. */
  readonly reclaiming: (shard: GroupId) => void;
  readonly failed: (error: unknown) => void;
}

type SlotRequest = RequestOf<typeof shardMethods.slotCommand>;
type PageRequest = RequestOf<typeof shardMethods.page>;

/** Not sent after `endMs` (monotonic). */
interface InstallOrder {
  readonly command: SlotCommand;
  readonly endMs: number;
}
type Answered = Extract<CopyResult, { kind: 'answered' }>;

export class ShardService {
  readonly #options: ShardServiceOptions;
  readonly #reclaims = new SingleFlight<true>();
  readonly #cutOvers = new SingleFlight<CutoverResponse>();
  readonly #orphans: OrphanedMoves;
  readonly #lulls: Lulls;

  constructor(options: ShardServiceOptions) {
    this.#options = options;
    const { rpc } = options;
    this.#lulls = new Lulls(options.clock);
    this.#orphans = new OrphanedMoves({
      ...options,
      led: (shard) => this.#leaderMachine(shard),
      slotCommand: (shard, command) => this.slotCommand({ shard, command }),
    });
    rpc.serve(shardMethods.slotCommand, (request) => this.slotCommand(request));
    rpc.serve(shardMethods.page, (request) => this.page(request));
    rpc.serve(shardMethods.copy, (request) => this.copy(request));
    rpc.serve(shardMethods.cutOver, (request) => this.cutOver(request));
    rpc.serve(shardMethods.stats, ({ shard, slots }) => this.#read(shard, (machine) => machine.slotStats(slots)));
    rpc.serve(shardMethods.purged, ({ shard, slots }) => this.#read(shard, (machine) => machine.purged(slots)));
    rpc.serve(shardMethods.ready, ({ shard }) => this.#read(shard, () => true as const));
    rpc.serve(shardMethods.mark, ({ shard, token }) => this.#mark(shard, token));
    rpc.serve(shardMethods.reclaim, ({ shard, run }) => this.#reclaims.run(shard, run, () => this.#reclaim(shard)));
  }

  async slotCommand(request: SlotRequest): Promise<LeaderResponse<SlotResponse>> {
    const answer = await this.#propose(request.shard, encodeCommand(request.command, 0));
    this.#options.slotsChanged();
    return answer;
  }

  /** Of one turn: they share a commit. The answer is the last one's, or that of a page that was not taken. */
  async page({ shard, commands }: PageRequest): Promise<LeaderResponse<SlotResponse>> {
    // What comes with its Install goes: frozen slots wait for it.
    if (commands.every(addsData) && !this.#options.room.acceptsWrites(shard)) return this.#elsewhere(shard);
    const answers = await Promise.all(commands.map((command) => this.#propose(shard, Buffer.from(command))));
    const last = answers.at(-1)!;
    // Asked again after it was installed, a page is not taken any more: what counts is that all of it is there.
    if (last.ok && last.value.kind === 'installed') {
      this.#options.slotsChanged();
      return last;
    }
    return answers.find((answer) => !answer.ok || answer.value.kind !== 'ok') ?? last;
  }

  /** Every command here is idempotent: an unknown outcome is told as "not (known to be) done here", and asked again. */
  async #propose(shard: GroupId, command: Buffer): Promise<LeaderResponse<SlotResponse>> {
    const replica = this.#leading(shard);
    if (replica === null) return this.#elsewhere(shard);
    const machine = kvMachineOf(replica);
    stampCommand(command, this.#options.stampOf(shard).next(machine.clockMs));
    const proposed = await propose(replica, command);
    if (proposed.kind !== 'applied') return this.#elsewhere(shard);
    const result = proposed.result as KvResult;
    if (!isSlotAnswer(result))
      throw new Error(`shard s${shard} answered a slot command with ${JSON.stringify(result)}`);
    return { ok: true, value: result };
  }

  async copy(request: CopyRequest): Promise<LeaderResponse<CopyResponse>> {
    this.#orphans.watchCopy(request);
    const copied = await this.#copy(request, null);
    if (!copied.ok) return copied;
    if (copied.value.kind === 'answered') throw new Error('invariant: an answer to Install, which was not sent');
    return { ok: true, value: copied.value };
  }

  async #copy(request: CopyRequest, install: InstallOrder | null): Promise<LeaderResponse<CopyResponse | Answered>> {
    const replica = this.#leading(request.from);
    if (replica === null) return this.#elsewhere(request.from);
    const { clock, host, rpc } = this.#options;
    const deadline = clock.monotonicMs() + request.timeout_ms;
    // Notes are numbered by whoever leads: a mark of another leader, or of an earlier term, tells nothing here.
    const by = `${rpc.self}/${replica.term}`;
    const since = request.since === null || request.since.by === by ? (request.since?.note ?? null) : 0;
    // A leader that has been deposed and does not know it would copy what was true once.
    if (request.since?.by !== by && !(await readBarrier(replica, clock, BARRIER_MS)))
      return this.#elsewhere(request.from);
    const pace = new CopyPace({ ...this.#options.work, clock, maxRate: request.maxRate, deadlineMs: deadline });
    try {
      const copied = await readState(host, replica, (machine: KvStateMachine) =>
        copySlots({
          move: request.move,
          slots: request.slots,
          machine,
          since,
          maxDirtyKeys: request.notesMax,
          settled: () => replica.settled(),
          send: (page) => this.#sendPage(request, replica, pace, page, deadline),
          maxInflight: () => (request.since === null ? pace.atOnce : 1),
          awaitLowLoad: () => this.#lull(request, replica, pace, deadline),
          install: install === null ? null : this.#installer(install, request, replica, deadline),
        }),
      );
      // The destination's word that it has installed is final, whoever leads here by now.
      if (copied?.kind === 'answered' && copied.answer.kind === 'installed') return { ok: true, value: copied };
      if (copied === null || !replica.isReadyLeader) return this.#elsewhere(request.from);
      if (copied.kind !== 'copied') return { ok: true, value: copied };
      const { upTo, ...rest } = copied;
      return { ok: true, value: { ...rest, mark: { by, note: upTo } } };
    } catch (error) {
      if (error instanceof ShardUnavailable) return this.#elsewhere(request.from);
      throw error;
    }
  }

  /**
   * The bulk of a copy leaves the shards half of the time to their clients, and all of it while clients wait for slots that are
   * frozen here; its last changes hurry. Who leads no more goes no further: what it copied would not count.
   */
  async #sendPage(
    request: CopyRequest,
    replica: Replica,
    pace: CopyPace,
    page: Buffer,
    deadline: number,
  ): Promise<SlotResponse> {
    const { clock } = this.#options;
    if (request.since === null) await this.nothingFrozen();
    const beganMs = clock.monotonicMs();
    const answer = await this.#deliver(request, replica, [page], deadline);
    if (request.since === null)
      await this.#rest(request, replica, pace.restMs(page.length, beganMs, page.length / COPY_PAGE_BYTES));
    return answer;
  }

  async #lull(request: CopyRequest, replica: Replica, pace: CopyPace, deadline: number): Promise<void> {
    for (;;) {
      const waitMs = this.#lulls.waitMs(pace.load(), deadline);
      if (waitMs === 0) return;
      await this.#rest(request, replica, waitMs);
    }
  }

  #installer({ command, endMs }: InstallOrder, request: CopyRequest, replica: Replica, deadline: number): Installer {
    const install = encodeCommand(command, 0);
    return {
      isLate: () => this.#options.clock.monotonicMs() > endMs,
      send: (page) => this.#deliver(request, replica, page === null ? [install] : [page, install], deadline),
    };
  }

  cutOver(order: CutoverRequest): Promise<LeaderResponse<CutoverResponse>> {
    return this.#cutOvers.run(order.from, `${order.move}/${order.round}`, () =>
      this.#orphans.watchCutover(order, () => this.#cutOver(order)),
    );
  }

  async #cutOver(order: CutoverRequest): Promise<LeaderResponse<CutoverResponse>> {
    const { from, to, move, round, slots, since, max_pause_ms: maxPauseMs } = order;
    const machine = this.#leaderMachine(from);
    const begins = machine?.stateOf(slots[0]![0]) === SlotState.Exporting;
    // No map of this epoch knows of what is done here; later ones may.
    const epoch = this.#options.epoch();
    const beganMs = this.#options.clock.monotonicMs();
    const passedMs = (): number => this.#options.clock.monotonicMs() - beganMs;
    const answer = await this.slotCommand({ shard: from, command: { kind: 'freeze', move, round, slots } });
    if (!answer.ok) return answer;
    if (answer.value.kind !== 'frozen')
      return { ok: true, value: { kind: 'refused', shard: from, answer: answer.value } };
    const frozen = answer.value.receipt;
    // What an outage added to Freeze tells nothing of the next step.
    const stepMs = Math.min(passedMs(), maxPauseMs, STEP_MS_MAX);
    const leftMs = Math.max(maxPauseMs - passedMs(), stepMs);
    const { digest, revision, clock_ms: clockMs } = frozen;
    const command: SlotCommand = { kind: 'install', move, round, slots, digest, revision, clock_ms: clockMs };
    // To thaw takes two more steps: so long it is better to wait for this one.
    const copy = { from, to, move, slots, since, maxRate: null, notesMax: null, timeout_ms: leftMs + 2 * stepMs };
    const copied = await this.#copy(copy, { command, endMs: beganMs + passedMs() + leftMs });
    // It may be installed yet: the destination's word decides then.
    const late = { ok: true, value: { kind: 'late', frozen, mark: since } } as const;
    if (!copied.ok) return this.#leading(from) === null ? copied : late;
    if (copied.value.kind === 'copied') return { ok: true, value: { ...late.value, mark: copied.value.mark } };
    const { answer: word } = copied.value;
    if (word.kind === 'mismatch') return { ok: true, value: { kind: 'mismatch', frozen, sums: word.sums } };
    if (word.kind !== 'installed') return { ok: true, value: { kind: 'refused', shard: to, answer: word } };
    this.#options.arrived({ slots, shard: to, epoch });
    return { ok: true, value: { kind: 'installed', frozen, installed: word, pause_ms: begins ? passedMs() : null } };
  }

  async #deliver(
    { from, to }: CopyRequest,
    replica: Replica,
    commands: readonly Buffer[],
    deadline: number,
  ): Promise<SlotResponse> {
    const { caller, clock } = this.#options;
    for (let waitMs = PAGE_MS; ; waitMs *= 2) {
      mustLead(replica, from);
      const leftMs = Math.max(1, deadline - clock.monotonicMs());
      try {
        return await this.#whileLeading(replica, from, caller.page(to, commands, Math.min(leftMs, waitMs)));
      } catch (error) {
        if (!(error instanceof ShardUnavailable) || leftMs <= waitMs) throw error;
      }
    }
  }

  async #whileLeading<T>(replica: Replica, shard: GroupId, answer: Promise<T>): Promise<T> {
    for (;;) {
      const answered = await withTimeout(this.#options.clock, answer, LEADS_POLL_MS, null);
      if (answered !== null) return answered;
      mustLead(replica, shard);
    }
  }

  /** Where the rate is low, minutes; a change of leadership ends it. */
  async #rest({ from }: CopyRequest, replica: Replica, restMs: number): Promise<void> {
    let leftMs = restMs;
    do {
      await delay(this.#options.clock, Math.min(leftMs, LEADS_POLL_MS));
      mustLead(replica, from);
      leftMs -= LEADS_POLL_MS;
    } while (leftMs > 0);
  }

  /** Sees to it that somebody drives on what leaves this shard. */
  goOnAsHeir(from: GroupId): Promise<void> {
    return this.#orphans.adopt(from);
  }

  /** Resolves when no slot of this node's replicas is frozen; at the latest after a while: a freeze may have lost its driver. */
  async nothingFrozen(): Promise<void> {
    const { clock, host } = this.#options;
    const endMs = clock.monotonicMs() + FROZEN_MS_MAX;
    const isFrozen = (group: GroupId): boolean => {
      const replica = host.get(group);
      if (group === CONTROLLER_GROUP || replica === undefined || replica.damage !== null) return false;
      return kvMachineOf(replica).countIn(SlotState.Frozen) > 0;
    };
    while (host.groups().some(isFrozen) && clock.monotonicMs() < endMs) await delay(clock, FROZEN_POLL_MS);
  }

  /** Reads the leader's state after a read barrier. */
  async #read<T>(shard: GroupId, read: (machine: KvStateMachine) => T): Promise<LeaderResponse<T>> {
    const replica = this.#leading(shard);
    const confirmed = replica !== null && (await readBarrier(replica, this.#options.clock, BARRIER_MS));
    return confirmed && replica.isReadyLeader
      ? { ok: true, value: read(kvMachineOf(replica)) }
      : this.#elsewhere(shard);
  }

  #leaderMachine(shard: GroupId): KvStateMachine | undefined {
    const replica = this.#leading(shard);
    return replica === null ? undefined : kvMachineOf(replica);
  }

  /** The index of the mark. */
  async #mark(shard: GroupId, token: string): Promise<LeaderResponse<number>> {
    const replica = this.#leading(shard);
    if (replica === null) return this.#elsewhere(shard);
    // It is stamped for the format's sake: a mark changes nothing, the clock neither.
    const command = encodeCommand({ kind: 'mark', token }, kvMachineOf(replica).clockMs);
    const proposed = await propose(replica, command);
    return proposed.kind === 'applied' ? { ok: true, value: proposed.index } : this.#elsewhere(shard);
  }

  /**
   * On this node's disk, whoever leads: every replica has a copy of what has left the shard. The barrier makes sure that
   * its deletion has been applied here.
   */
  async #reclaim(shard: GroupId): Promise<LeaderResponse<true>> {
    const { host, clock } = this.#options;
    const replica = host.get(shard);
    // What is damaged is kept for a person to look at, until it is removed as a whole.
    if (replica === undefined || replica.damage !== null) return { ok: true, value: true };
    if (!(await readBarrier(replica, clock, BARRIER_MS))) return this.#elsewhere(shard);
    this.#options.reclaiming(shard);
    const done = await readState(host, replica, () => reclaimed(replica));
    return done === null ? this.#elsewhere(shard) : { ok: true, value: true };
  }

  #leading(shard: GroupId): Replica | null {
    const replica = this.#options.host.get(shard);
    return replica?.isReadyLeader === true ? replica : null;
  }

  #elsewhere(shard: GroupId): { ok: false; leader: NodeId | null } {
    const leader = this.#options.host.get(shard)?.leaderNode ?? null;
    return { ok: false, leader };
  }
}

function mustLead(replica: Replica, shard: GroupId): void {
  if (!replica.isReadyLeader) throw new ShardUnavailable(`this node leads s${shard} no more`);
}

async function reclaimed(replica: Replica): Promise<true> {
  // Rows gather for a moment before they reach the engine.
  await replica.settled();
  await replica.engine.reclaim(Buffer.from([0x00]), Buffer.from([0xff]));
  return true;
}

const SLOT_ANSWERS: ReadonlySet<string> = new Set<SlotResponse['kind']>([
  'ok',
  'frozen',
  'installed',
  'aborted',
  'undone',
  'thawed',
  'ended',
  'stale',
  'round_over',
  'mismatch',
  'busy',
]);

const isSlotAnswer = (result: KvResult): result is SlotResponse => SLOT_ANSWERS.has(result.kind);
