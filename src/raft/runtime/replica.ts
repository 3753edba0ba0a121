/**
 * One replica of a group, as its host and the rest of the node see it: what it knows, what it is asked, and its end. What it
 * does is done in its turns (ready-loop.ts).
 */
import {
  type ConfChange,
  type ConfChangeResult,
  type ConfState,
  type CoreStatus,
  type Entry,
  type GroupId,
  type Index,
  type Member,
  type Message,
  MessageType,
  NO_REPLICA,
  type NodeId,
  type RaftCore,
  type ReplicaId,
  type Role,
  type Term,
  type TransferResult,
} from '../core/index.js';
import type { RecoveredGroup, StateEngine, StateMachine } from '../ports.js';
import { isRuntimeRow } from './apply/applied-state.js';
import { Applier } from './apply/applier.js';
import { type OpenState, stateOn } from './apply/open-state.js';
import { PendingProposals, type ProposalWaiter } from './apply/pending-proposals.js';
import type { RowCache } from './apply/row-cache.js';
import { asCorruption, asError } from './context/corruption.js';
import { type EventLevel, type ReplicaEnvironment, TICKS_PER_HEARTBEAT } from './context/environment.js';
import type { ReplicaContext } from './context/replica-context.js';
import { ReplicaLifecycle } from './context/replica-lifecycle.js';
import { EntryBlocks } from './entry-blocks.js';
import { GroupPeers } from './group-peers.js';
import { LogWriter } from './log-writer.js';
import { ProposalInbox } from './proposal-inbox.js';
import { LeaderContact } from './read/leader-contact.js';
import type { PauseDetector } from './read/pause-detector.js';
import { PendingReads, type ReadWaiter } from './read/pending-reads.js';
import type { ReadBudget } from './read/read-budget.js';
import { ReadyLoop } from './ready-loop.js';
import { resumedCore, resumedMeta } from './resume.js';
import { LogCompaction } from './snapshot/log-compaction.js';
import type { LogReserve } from './snapshot/log-reserve.js';
import type { SnapshotFrame } from './snapshot/snapshot-codec.js';
import { SnapshotInstaller } from './snapshot/snapshot-installer.js';
import { SnapshotSenders } from './snapshot/snapshot-senders.js';

/** Below the shortest election timeout: nobody else campaigns meanwhile. */
const FIRST_CHOICE_TICKS = 8 * TICKS_PER_HEARTBEAT;

/** Budgets and clocks that exist once per node. */
export interface SharedResources {
  readonly rowCache: RowCache;
  readonly logReserve: LogReserve;
  readonly pauseDetector: PauseDetector;
  readonly readBudget: ReadBudget;
}

interface ReplicaOptions {
  readonly id: ReplicaId;
  readonly recovered: RecoveredGroup;
  readonly environment: ReplicaEnvironment;
  readonly shared: SharedResources;
  /** Asks the host to call `runTurn`. */
  readonly schedule: (replica: Replica) => void;
}

/** Of which the host is told when it changes. */
interface Standing {
  readonly role: Role;
  readonly term: Term;
  readonly leader: ReplicaId;
  /** A leader's first entry is committed; `leads`: and applied. */
  readonly committed: boolean;
  readonly leads: boolean;
}

export class Replica {
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly #env: ReplicaEnvironment;
  readonly #schedule: () => void;
  readonly #core: RaftCore;
  readonly #life: ReplicaLifecycle;
  readonly #leaderContact: LeaderContact;
  readonly #peers: GroupPeers;
  readonly #inbox: ProposalInbox;
  readonly #blocks = new EntryBlocks();
  readonly #proposals = new PendingProposals();
  readonly #reads: PendingReads;
  readonly #senders: SnapshotSenders;
  readonly #applier: Applier;
  readonly #compaction: LogCompaction;
  readonly #incoming: SnapshotInstaller;
  readonly #readyLoop: ReadyLoop;
  #firstChoice = 0;
  #stopping: Promise<void> | null = null;
  #known: Standing | null = null;

  private constructor(options: ReplicaOptions, state: OpenState) {
    // Closures must not capture `options`: that would retain the recovered entries.
    const { recovered, environment, shared, schedule } = options;
    this.group = recovered.group;
    this.id = options.id;
    this.#env = environment;
    this.#schedule = () => schedule(this);
    this.#inbox = new ProposalInbox(environment.clock, this.#schedule);
    this.#reads = new PendingReads(shared.readBudget, this.#schedule);
    this.#core = resumedCore(options.id, recovered, state.rows.written, environment);
    this.#life = new ReplicaLifecycle({
      freeze: () => this.#applier.state.rows.freeze(),
      abandon: () => this.#abandon(),
      changed: () => environment.changed(this.group),
      fatal: environment.fatal,
      event: (level, text, fields) => this.#event(level, text, fields),
    });
    const context: ReplicaContext = {
      environment,
      group: this.group,
      id: this.id,
      core: this.#core,
      life: this.#life,
      schedule: this.#schedule,
      changed: () => environment.changed(this.group),
      event: (level, text) => this.#event(level, text),
    };
    this.#leaderContact = new LeaderContact(this.#core, shared.pauseDetector);
    this.#peers = new GroupPeers(context, this.#leaderContact, shared.pauseDetector);
    const appends = new LogWriter(context, this.#peers);
    this.#applier = new Applier(context, this.#proposals, state);
    this.#compaction = new LogCompaction(context, this.#applier, shared.logReserve);
    this.#incoming = new SnapshotInstaller(context, {
      appends,
      applier: this.#applier,
      proposals: this.#proposals,
      rowCache: shared.rowCache,
      step: (message) => this.#step(message),
    });
    this.#senders = new SnapshotSenders({
      group: this.group,
      from: this.id,
      clock: environment.clock,
      send: environment.sendSnapshot,
      leaderTerm: () => (this.isLeader ? this.#core.term : null),
      fault: ({ key, value }) => (isRuntimeRow(key) ? null : this.#applier.state.machine.checkRow(key, value)),
      started: (to, node, meta) => {
        this.#compaction.catchUps.setSnapshotIndex(to, meta.index);
        this.#event('info', `sending a snapshot at index ${meta.index} to ${node}`);
      },
      done: (to, node, at, ok, why) => this.#snapshotDone(to, node, at, ok, why),
      failed: (engine, error) => this.#applier.engineFailed(engine, error),
    });
    this.#readyLoop = new ReadyLoop(context, {
      inbox: this.#inbox,
      proposals: this.#proposals,
      reads: this.#reads,
      peers: this.#peers,
      appends,
      applier: this.#applier,
      compaction: this.#compaction,
      incoming: this.#incoming,
      senders: this.#senders,
    });
  }

  /**
   * Opens the engine that the log names and resumes. Rejects with an error that `isDamage` knows if its state can't be
   * trusted, with any other if that could not be found out.
   */
  static async open(options: ReplicaOptions): Promise<Replica> {
    const { recovered, environment, shared } = options;
    const engineName = recovered.snapshot.engine;
    const engine = await environment.engines.open(engineName);
    try {
      const meta = resumedMeta(engine, recovered);
      // Nothing is written before there is a replica.
      let replica: Replica | null = null;
      const failed = (error: Error): void => {
        if (replica !== null) replica.#applier.engineFailed(engine, error);
      };
      const state = stateOn({ engineName, engine, meta }, environment, shared.rowCache, recovered.group, failed);
      await state.machine.open(engine, state.rows);
      replica = new Replica(options, state);
      return replica;
    } catch (error) {
      await engine.close();
      throw asCorruption(error);
    }
  }

  // ------------------------------------------------------------------------------------------------------- what it knows

  get machine(): StateMachine {
    return this.#applier.state.machine;
  }

  get engine(): StateEngine {
    return this.#applier.state.rows.engine;
  }

  get role(): Role {
    return this.#core.role;
  }

  get term(): number {
    return this.#core.term;
  }

  get isLeader(): boolean {
    return this.#core.role === 'leader' && this.#life.active;
  }

  /** Leader that has applied an entry of its own term, and so all that was committed before it: its state is up to date. */
  get isReadyLeader(): boolean {
    return this.isLeader && this.#core.termAt(this.#core.appliedIndex) === this.#core.term;
  }

  /** Node of the leader, or null where it is not known or this replica does not take part any more. */
  get leaderNode(): NodeId | null {
    if (this.#core.leader === NO_REPLICA || !this.#life.active) return null;
    return this.nodeOf(this.#core.leader) ?? null;
  }

  get applied(): Index {
    return this.#core.appliedIndex;
  }

  get commit(): Index {
    return this.#core.commit;
  }

  get lastIndex(): Index {
    return this.#core.lastIndex;
  }

  /** null: compacted, or beyond the end. */
  termAt(at: Index): Term | null {
    return this.#core.termAt(at);
  }

  /** The log as it stands in memory, committed or not; none where `from` is compacted. */
  entriesFrom(from: Index, maxBytes: number): readonly Entry[] {
    return this.#core.entriesFrom(from, maxBytes);
  }

  get damage(): string | null {
    return this.#life.damage;
  }

  get snapshotIncoming(): boolean {
    return this.#incoming.inProgress;
  }

  /** Proposals that wait for what becomes of them, also of a leadership that is over. */
  get pendingProposals(): number {
    return this.#proposals.size;
  }

  /** Milliseconds since this replica last knew that its leader leads, be it itself; Infinity if never. */
  leaderAgeMs(): number {
    return this.#leaderContact.ageMs();
  }

  /**
   * How old the applied state may be: everything that was committed so long ago is in it. Up to two heartbeats and a way
   * there and back where all is well; Infinity where nothing is known or the state can't be trusted.
   */
  stalenessMs(): number {
    // A newcomer does not know yet what there is to be applied.
    if (!this.#life.active || this.#core.conf.voters.length === 0) return Number.POSITIVE_INFINITY;
    return this.#leaderContact.stalenessMs();
  }

  status(): CoreStatus {
    return this.#core.status();
  }

  /** Of the snapshot that this leader streams to a member: how many frames have arrived; 0: it streams none. */
  snapshotFrames(to: ReplicaId): number {
    return this.#senders.acknowledged(to);
  }

  get members(): readonly Member[] {
    return this.#peers.members;
  }

  nodeOf(id: ReplicaId): NodeId | undefined {
    return this.#peers.nodeOf(id);
  }

  /** See `RaftCore.confIndex`. */
  get confIndex(): Index {
    return this.#core.confIndex;
  }

  /** See `RaftCore.confSettled`. */
  get confSettled(): boolean {
    return this.#core.confSettled;
  }

  get conf(): ConfState {
    return this.#core.conf;
  }

  /** Who read this replica's rows found them not to be what was written, or could not read them: it ends, as if it had found that itself. */
  reportReadError(error: Error): void {
    this.#life.fail(error);
  }

  /** Resolves when everything applied so far can be read through `engine`. */
  settled(): Promise<void> {
    return this.#applier.state.rows.settled(this.#core.appliedIndex);
  }

  // --------------------------------------------------------------------------------------------------- what it is asked

  propose(data: Uint8Array, waiter: ProposalWaiter): void {
    if (!this.isLeader) {
      waiter.rejected('not_leader');
      return;
    }
    this.#inbox.add(this.#blocks.keep(data), waiter);
    this.#schedule();
  }

  read(waiter: ReadWaiter): void {
    if (this.#life.active && this.#reads.add(waiter)) this.#schedule();
    else waiter.rejected();
  }

  step(from: NodeId, message: Message): void {
    if (!this.#life.active || message.to !== this.id || !this.#peers.recognize(message.from, from)) return;
    if (message.type === MessageType.Append || message.type === MessageType.Heartbeat) {
      if (message.term >= this.#core.term) this.#leaderContact.seen();
      // A slow engine slows the leader down instead of filling the memory (F42): a message not taken is a message lost.
      if (message.entries.length > 0 && this.#applier.overloaded) return;
    }
    const { entries } = message;
    this.#step(entries.length === 0 ? message : { ...message, entries: this.#blocks.keepAll(entries) });
    if (message.term !== this.#core.term) return;
    if (message.type === MessageType.Heartbeat) this.#noteHeartbeat(message);
    else if (message.type === MessageType.HeartbeatResponse && this.isLeader) this.#peers.answered(message);
  }

  #noteHeartbeat(message: Message): void {
    const asOfMs = this.#peers.answeredBeforeMs(message);
    if (asOfMs !== null) this.#leaderContact.heartbeat(message.index, asOfMs);
  }

  /** An invariant that fails ends this replica, not its neighbours on the node. */
  #step(message: Message): void {
    try {
      this.#core.step(message);
    } catch (error) {
      this.#life.markDamaged(asError(error));
      return;
    }
    // Half of all messages of an idle group are such answers, and leave nothing to do.
    if (message.type !== MessageType.HeartbeatResponse || this.#core.hasReady()) this.#schedule();
  }

  onSnapshotFrame(from: NodeId, frame: SnapshotFrame): void {
    if (!this.#life.active) return;
    if (frame.kind === 'ack' || frame.kind === 'refuse') this.#senders.onFrame(frame);
    else this.#incoming.onFrame(from, frame);
  }

  /** `beat`: see `RaftCore.tick`. */
  tick(beat: boolean): void {
    if (!this.#life.active) return;
    if (this.#firstChoice > 0 && --this.#firstChoice % TICKS_PER_HEARTBEAT === 0) this.#campaignIfLeaderless();
    try {
      this.#core.tick(beat);
    } catch (error) {
      this.#life.markDamaged(asError(error));
      return;
    }
    if (this.isLeader) this.#leaderContact.noteConfirmed();
    if (this.#core.hasReady() || this.#reads.waiting || !this.#inbox.empty) this.#schedule();
  }

  /**
   * This replica is to lead a group that has just been made: it campaigns now, and again with each heartbeat's time for a
   * while, since the other members may not be there yet. So leaders are spread as the placement says.
   */
  campaignAsPreferredLeader(): void {
    this.#firstChoice = FIRST_CHOICE_TICKS;
    this.#campaignIfLeaderless();
  }

  #campaignIfLeaderless(): void {
    if (!this.#life.active) return;
    if (this.#core.leader !== NO_REPLICA) {
      this.#firstChoice = 0;
      return;
    }
    this.#core.campaign();
    this.#schedule();
  }

  /** The process of `node` has ended: if it led this group, there is no point in waiting for it. */
  nodeGone(node: NodeId): void {
    if (this.leaderNode !== node) return;
    this.#core.forgetLeader();
    this.#schedule();
  }

  transferLeader(to: NodeId): TransferResult {
    if (!this.isLeader) return { ok: false, reason: 'not_leader' };
    const member = this.members.find((candidate) => candidate.node === to);
    if (member === undefined) return { ok: false, reason: 'unknown_member' };
    const result = this.#core.transferLeader(member.id);
    this.#schedule();
    return result;
  }

  /** `seenAt`: refused as `outdated` unless `confIndex` is still this. */
  proposeConfChange(change: ConfChange, seenAt: Index): ConfChangeResult {
    if (!this.isLeader) return { ok: false, reason: 'not_leader', detail: 'this replica does not lead its group' };
    const result = this.#core.proposeConfChange(change, seenAt);
    this.#schedule();
    return result;
  }

  /** One turn: called by the host, once for all that has arrived since the last. */
  runTurn(): void {
    if (!this.#life.active) return;
    try {
      this.#readyLoop.turn();
      this.#noticeChange();
    } catch (error) {
      this.#life.fail(asError(error));
    }
  }

  reportUnreachable(to: ReplicaId): void {
    if (this.#life.active) this.#core.reportUnreachable(to);
  }

  #snapshotDone(to: ReplicaId, node: NodeId, at: Index, ok: boolean, why: string): void {
    if (!this.#life.active) return;
    this.#event(ok ? 'info' : 'warn', `snapshot to ${node}: ${why}`);
    this.#core.reportSnapshot(to, ok, at);
    this.#schedule();
  }

  // -------------------------------------------------------------------------------------------------------------- its end

  #noticeChange(): void {
    const core = this.#core;
    const { role, term, leader } = core;
    const known = this.#known;
    const sameOffice = known !== null && known.role === role && known.term === term && known.leader === leader;
    const committed = role === 'leader' && core.hasCommittedInTerm();
    const leads = committed && this.isReadyLeader;
    if (sameOffice && known.committed === committed && known.leads === leads) return;
    // A quorum has just elected it; its first tick may come after its first heartbeat.
    if (role === 'leader' && !sameOffice) this.#leaderContact.noteConfirmed();
    this.#known = { role, term, leader, committed, leads };
    if (core.role !== 'leader') {
      this.#senders.abortAll();
      this.#compaction.forgetFollowers();
      this.#inbox.refuseAll('not_leader');
    }
    this.#env.changed(this.group);
  }

  #abandon(): void {
    this.#inbox.refuseAll('not_leader');
    this.#proposals.abandonAll();
    this.#reads.abandonAll();
    this.#senders.abortAll();
    this.#compaction.forgetFollowers();
  }

  /** It has been told to stop, and closes its engine. */
  get stopped(): boolean {
    return this.#stopping !== null;
  }

  /** Answers everyone who waits; resolves when all engines are closed. Does not wait for the log. */
  stop(): Promise<void> {
    this.#stopping ??= this.#stop();
    return this.#stopping;
  }

  async #stop(): Promise<void> {
    this.#life.stop();
    await this.#incoming.stopReceiving();
    await this.#incoming.settled();
    await this.#incoming.close();
    await this.#applier.state.rows.close();
  }

  #event(level: EventLevel, text: string, fields: Readonly<Record<string, unknown>> = {}): void {
    this.#env.event(level, text, { group: this.group, replica: this.id, ...fields });
  }
}
