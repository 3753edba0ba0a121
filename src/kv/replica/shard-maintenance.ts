/**
 * The chores of a shard's leader: its first slots, keys whose time has come, left-overs of slots that have gone. Each is a
 * replicated decision: found here, proposed, decided when applied.
 */

import type { Clock, GroupId, Replica, ReplicaHost, Timer } from '../../raft/index.js';
import { eachSlot, type MoveId, type SlotRanges, SlotState, slotsOf } from '../../shardctrl/index.js';
import { CONTROLLER } from '../cluster/controller-client.js';
import type { ProposalClock } from '../cluster/proposal-clock.js';
import { CopyPace, type NodeWork } from '../migration/index.js';
import { delay, propose } from '../rpc/waiting.js';
import {
  type ExpireCommand,
  encodeCommand,
  type ForgetCommand,
  type KvCommand,
  type KvStateMachine,
  PURGE_RECORDS,
  type PurgeCommand,
} from '../store/index.js';
import { kvMachineOf, readState } from './state-access.js';

const EVERY_MS = 100;
/** Removed in one go: what else the shard serves waits for it. */
const EXPIRED_MAX = 128;
/** Of one commit, where so many are written meanwhile that less would never be enough. */
const EXPIRED_AT_ONCE_MAX = 16 * EXPIRED_MAX;
/** A write may leave a key and an idempotency record that will expire. */
const EXPIRED_PER_WRITE = 2;

export interface ShardKeeperOptions {
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly stampOf: (shard: GroupId) => ProposalClock;
  /** Slots that the shard was given when the cluster was made, none if it was made later or has them; null: not known now, ask again later. */
  readonly firstSlots: (shard: GroupId, machine: KvStateMachine) => Promise<SlotRanges | null>;
  readonly work: NodeWork;
  /** Slots are on their way to another shard: resolves when it has been seen to that somebody drives on. */
  readonly leaving: (shard: GroupId) => Promise<void>;
  /** Resolves when nothing is frozen here, or has been for too long. */
  readonly undisturbed: () => Promise<void>;
  readonly failed: (error: unknown) => void;
}

export class ShardMaintenance {
  readonly #options: ShardKeeperOptions;
  /** By group and chore. */
  readonly #busy = new Set<string>();
  /** The first slots that a shard has yet to get: none once it has had them. Without an entry nobody has said yet which they are. */
  readonly #first = new Map<GroupId, SlotRanges>();
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: ShardKeeperOptions) {
    this.#options = options;
  }

  start(): void {
    this.#round();
  }

  #round(): void {
    if (this.#closed) return;
    for (const group of this.#options.host.groups()) {
      const replica = this.#options.host.get(group);
      if (group === CONTROLLER || replica === undefined || !replica.isReadyLeader) continue;
      this.#lookAfter(group, replica);
    }
    this.#timer = this.#options.clock.after(EVERY_MS, () => this.#round());
  }

  /** A chore is begun only where there is something to do: ten times a second, for each shard that is led here, there is nothing. */
  #lookAfter(group: GroupId, replica: Replica): void {
    const { stampOf, leaving } = this.#options;
    const machine = kvMachineOf(replica);
    if (this.#first.get(group)?.length !== 0 || hasRemains(machine))
      this.#tend('slots', group, replica, () => this.#tendSlots(group, replica, machine));
    // A purge that leaves the time to clients may take long: what is due goes meanwhile.
    if (machine.mayBeDue(stampOf(group).next(machine.clockMs)))
      this.#tend('expiry', group, replica, () => this.#expire(group, replica, machine));
    if (machine.countIn(SlotState.Exporting) + machine.countIn(SlotState.Frozen) > 0)
      this.#tend('leaving', group, replica, () => leaving(group));
  }

  #tend(chore: string, group: GroupId, replica: Replica, work: () => Promise<void>): void {
    const name = `${group} ${chore}`;
    if (this.#busy.has(name)) return;
    this.#busy.add(name);
    readState(this.#options.host, replica, work).then(
      () => this.#busy.delete(name),
      (error: unknown) => {
        this.#busy.delete(name);
        if (!this.#closed) this.#options.failed(error);
      },
    );
  }

  async #tendSlots(group: GroupId, replica: Replica, machine: KvStateMachine): Promise<void> {
    await this.#giveFirstSlots(group, replica, machine);
    await this.#forget(group, replica, machine);
    await this.#purge(group, replica, machine);
  }

  /** Nothing to do on a shard that was made later, or that has had them, whatever has become of them since. */
  async #giveFirstSlots(group: GroupId, replica: Replica, machine: KvStateMachine): Promise<void> {
    const slots = this.#first.get(group) ?? (await this.#options.firstSlots(group, machine));
    if (slots === null) return;
    const first = slots[0]?.[0];
    const areDue =
      first !== undefined && machine.stateOf(first) === SlotState.None && machine.highestMoveOf(first) === 0;
    this.#first.set(group, areDue ? slots : []);
    if (areDue) await this.#propose(group, replica, { kind: 'init', slots });
  }

  /** Whoever waits until he disturbs nobody looks at all replicas of the node: so only where there is something to do. */
  async #forget(group: GroupId, replica: Replica, machine: KvStateMachine): Promise<void> {
    if (machine.nextForgetCommand(1) === null) return;
    await this.#inPieces(group, replica, machine, async () => machine.nextForgetCommand(PURGE_RECORDS));
  }

  async #purge(group: GroupId, replica: Replica, machine: KvStateMachine): Promise<void> {
    for (const { move, slots } of purgeTasks(machine)) {
      const pass = machine.scanForPurge(move, slots);
      await replica.settled();
      await this.#inPieces(group, replica, machine, () => pass.next(PURGE_RECORDS));
    }
  }

  /** Piece after piece, as long as there is something: the next plan waits for this. It rests as copies do. */
  async #inPieces(
    group: GroupId,
    replica: Replica,
    machine: KvStateMachine,
    next: () => Promise<PurgeCommand | ForgetCommand | null>,
  ): Promise<void> {
    const { clock, undisturbed, work } = this.#options;
    const pace = new CopyPace({ ...work, clock, maxRate: null, deadlineMs: Number.POSITIVE_INFINITY });
    for (;;) {
      await undisturbed();
      if (this.#closed || !replica.isReadyLeader || machine !== replica.machine) return;
      const beganMs = clock.monotonicMs();
      const piece = await next();
      if (piece === null || !(await this.#propose(group, replica, piece))) return;
      const restMs = pace.restMs(0, beganMs, recordsOf(piece) / PURGE_RECORDS);
      if (restMs > 0) await delay(clock, restMs);
    }
  }

  /**
   * The more clients write at once, the more of it each commit takes along, and the longer it takes. What is due goes as fast as it
   * comes, or it would pile up for as long as they go on.
   */
  async #expire(group: GroupId, replica: Replica, machine: KvStateMachine): Promise<void> {
    for (let before = replica.applied; ; ) {
      const nowMs = this.#options.stampOf(group).next(machine.clockMs);
      if (this.#closed || !replica.isReadyLeader || machine !== replica.machine || !machine.mayBeDue(nowMs)) return;
      await replica.settled();
      const written = replica.applied - before;
      before = replica.applied;
      const limit = Math.min(EXPIRED_AT_ONCE_MAX, Math.max(EXPIRED_MAX, EXPIRED_PER_WRITE * written));
      const due = await machine.nextExpireCommand(nowMs, limit);
      if (due === null) return;
      const proposed = await Promise.all(inPieces(due).map((piece) => this.#propose(group, replica, piece)));
      if (proposed.includes(false) || due.keys.length + due.idempotency.length < limit) return;
    }
  }

  async #propose(group: GroupId, replica: Replica, command: KvCommand): Promise<boolean> {
    const machine = kvMachineOf(replica);
    const stampMs = this.#options.stampOf(group).next(machine.clockMs);
    const proposed = await propose(replica, encodeCommand(command, stampMs));
    return proposed.kind === 'applied';
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }
}

function inPieces({ keys, idempotency }: ExpireCommand): ExpireCommand[] {
  const pieces: ExpireCommand[] = [];
  for (let at = 0; at < keys.length; at += EXPIRED_MAX) {
    pieces.push({ kind: 'expire', keys: keys.slice(at, at + EXPIRED_MAX), idempotency: [] });
  }
  for (let at = 0; at < idempotency.length; at += EXPIRED_MAX) {
    pieces.push({ kind: 'expire', keys: [], idempotency: idempotency.slice(at, at + EXPIRED_MAX) });
  }
  return pieces;
}

const recordsOf = (piece: PurgeCommand | ForgetCommand): number =>
  piece.kind === 'forget'
    ? piece.rows.length
    : piece.parts.reduce((sum, { keys, idempotency }) => sum + keys.length + idempotency.length, 0);

const hasRemains = (machine: KvStateMachine): boolean =>
  machine.countIn(SlotState.Purging) > 0 ||
  machine.slotsWithLeftovers().length > 0 ||
  machine.nextForgetCommand(1) !== null;

/** What is to be purged, by the move under which it may be: slots given away, and left-overs of aborted imports. */
function purgeTasks(machine: KvStateMachine): { readonly move: MoveId; readonly slots: SlotRanges }[] {
  const byMove = new Map<MoveId, number[]>();
  const add = (slots: SlotRanges, moveOf: (slot: number) => MoveId): void => {
    for (const slot of eachSlot(slots)) {
      const move = moveOf(slot);
      const known = byMove.get(move);
      if (known === undefined) byMove.set(move, [slot]);
      else known.push(slot);
    }
  };
  add(machine.slotsInState(SlotState.Purging), (slot) => machine.moveOf(slot));
  add(machine.slotsWithLeftovers(), (slot) => machine.highestMoveOf(slot));
  return [...byMove].map(([move, slots]) => ({ move, slots: slotsOf(slots) }));
}
