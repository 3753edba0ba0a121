/**
 * One replica of a Raft group: the API for proposals, reads and status. Calls queue their work, and the host runs it in
 * the replica's next turn (ready-loop.ts).
 */

import {
  type Append,
  type ConfChange,
  type ConfChangeResult,
  type ConfState,
  type CoreStatus,
  type Entry,
  EntryKind,
  type GroupId,
  type Heartbeat,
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
} from '../core/index.ts';
import type { RecoveredGroup, StateEngine, StateMachine } from '../ports.ts';
import { Applier } from './apply/applier.ts';
import { createState, type OpenState } from './apply/open-state.ts';
import { PendingProposals, type ProposalWaiter } from './apply/pending-proposals.ts';
import type { RowCache } from './apply/row-cache.ts';
import { asCorruption, asError } from './context/corruption.ts';
import { type EventLevel, type ReplicaEnvironment, TICKS_PER_HEARTBEAT } from './context/environment.ts';
import type { ReplicaContext } from './context/replica-context.ts';
import { ReplicaLifecycle } from './context/replica-lifecycle.ts';
import { EntryBlocks } from './entry-blocks.ts';
import { FirstCampaign } from './first-campaign.ts';
import { GroupPeers, UNKNOWN_BOUND } from './group-peers.ts';
import { LogWriter } from './log-writer.ts';
import type { ProposalGate } from './proposal-gate.ts';
import { ProposalInbox } from './proposal-inbox.ts';
import { LeaderContact } from './read/leader-contact.ts';
import type { PauseDetector } from './read/pause-detector.ts';
import { PendingReads, type ReadWaiter } from './read/pending-reads.ts';
import { readBarrier } from './read/read-barrier.ts';
import type { ReadBudget } from './read/read-budget.ts';
import { ReadyLoop } from './ready-loop.ts';
import { recoverCore, recoverMeta } from './resume.ts';
import { hasAppliedInTerm, RoleTracker } from './role-tracker.ts';
import { CatchUpReader } from './snapshot/catch-up-reader.ts';
import { CatchUpTracker } from './snapshot/catch-up-tracker.ts';
import { LogCompaction } from './snapshot/log-compaction.ts';
import type { SnapshotFrame } from './snapshot/snapshot-codec.ts';
import { SnapshotInstaller } from './snapshot/snapshot-installer.ts';
import type { SnapshotProgress } from './snapshot/snapshot-sender.ts';
import { SnapshotSenders } from './snapshot/snapshot-senders.ts';
import { StopNoteWriter } from './stop-note.ts';

/** Budgets and clocks that exist once per node. */
export interface SharedResources {
  readonly rowCache: RowCache;
  /** See `CatchUpReader`. */
  readonly servedFromDisk: Map<CatchUpReader, number>;
  /** See `SnapshotSenders`. */
  readonly largeSnapshots: Map<string, NodeId>;
  readonly pauseDetector: PauseDetector;
  readonly proposalGate: ProposalGate;
  readonly readBudget: ReadBudget;
}

interface ReplicaOptions {
  readonly id: ReplicaId;
  readonly recovered: RecoveredGroup;
  /** The engine that `recovered` names, if it is already open. */
  readonly engine: StateEngine | undefined;
  readonly environment: ReplicaEnvironment;
  readonly shared: SharedResources;
  /** Asks the host to call `runTurn`. */
  readonly schedule: (replica: Replica) => void;
}

/** A ReadIndex context that `PendingReads` never issues, and whose result it therefore ignores. */
const UNUSED_CONTEXT = 0;
/** A stale read must stay fast without the leader. */
const MAX_CATCH_UP_MS = 50;
/** How long `keepCurrent` lasts. Longer than any poll that relies on it. */
const KEEP_CURRENT_MS = 10_000;

export class Replica {
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly #env: ReplicaEnvironment;
  readonly #schedule: () => void;
  readonly #core: RaftCore;
  readonly #lifecycle: ReplicaLifecycle;
  readonly #stopNote: StopNoteWriter;
  readonly #leaderContact: LeaderContact;
  readonly #peers: GroupPeers;
  readonly #inbox: ProposalInbox;
  readonly #blocks = new EntryBlocks();
  readonly #proposals: PendingProposals;
  readonly #reads: PendingReads;
  readonly #senders: SnapshotSenders;
  readonly #applier: Applier;
  readonly #compaction: LogCompaction;
  readonly #catchUps: CatchUpTracker;
  readonly #catchUpReader: CatchUpReader;
  readonly #installer: SnapshotInstaller;
  readonly #readyLoop: ReadyLoop;
  readonly #firstCampaign: FirstCampaign;
  readonly #roles = new RoleTracker();
  /** The commit bound in the last heartbeat that had one. */
  #heardBound = 0;
  /** The ticks until the last `keepCurrent` ends. */
  #currentTicks = 0;
  /** See `keepCurrent`. */
  #catchingUp: Promise<void> | null = null;
  readonly #haltListeners = new Set<() => void>();
  #sealed = false;
  #stopping: Promise<void> | null = null;

  private constructor(options: ReplicaOptions, state: OpenState) {
    // Closures must not capture `options`: that would retain the recovered entries.
    const { recovered, environment, shared, schedule } = options;
    this.group = recovered.group;
    this.id = options.id;
    this.#env = environment;
    this.#schedule = () => schedule(this);
    this.#inbox = new ProposalInbox(environment.clock, this.#schedule, environment.stats);
    this.#proposals = new PendingProposals(environment.stats);
    this.#reads = new PendingReads(shared.readBudget, this.#schedule);
    this.#core = recoverCore(options.id, recovered, state.rows.written, environment);
    this.#stopNote = new StopNoteWriter(environment, (level, text, fields) => this.#event(level, text, fields));
    this.#lifecycle = new ReplicaLifecycle({
      failed: (error) => this.#stopNote.record(this.engineName, error),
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
      lifecycle: this.#lifecycle,
      schedule: this.#schedule,
      changed: () => environment.changed(this.group),
      event: (level, text, fields) => this.#event(level, text, fields),
    };
    this.#firstCampaign = new FirstCampaign(context);
    this.#leaderContact = new LeaderContact(this.#core, shared.pauseDetector);
    this.#peers = new GroupPeers(context, this.#leaderContact, shared.pauseDetector);
    const logWriter = new LogWriter(context, this.#peers);
    this.#applier = new Applier(context, this.#proposals, state);
    this.#catchUps = new CatchUpTracker(context, {
      stateBytes: () => this.machine.sizeBytes?.() ?? 0,
      nodeOf: (id) => this.nodeOf(id),
    });
    this.#catchUpReader = new CatchUpReader(context, this.#catchUps, shared.servedFromDisk);
    this.#compaction = new LogCompaction(context, this.#applier, this.#catchUps);
    this.#installer = new SnapshotInstaller(context, {
      logWriter,
      applier: this.#applier,
      proposals: this.#proposals,
      rowCache: shared.rowCache,
      step: (message) => this.#step(message),
    });
    this.#senders = new SnapshotSenders(context, this.#applier, this.#catchUps, shared.largeSnapshots);
    this.#readyLoop = new ReadyLoop(context, {
      gate: shared.proposalGate,
      inbox: this.#inbox,
      proposals: this.#proposals,
      reads: this.#reads,
      peers: this.#peers,
      logWriter,
      applier: this.#applier,
      compaction: this.#compaction,
      installer: this.#installer,
      senders: this.#senders,
      catchUpReader: this.#catchUpReader,
    });
  }

  /** Opens the engine named in the log and resumes the replica. Use `isCorruption` to classify a rejection. */
  static async open(options: ReplicaOptions): Promise<Replica> {
    const { recovered, environment, shared } = options;
    const engineName = recovered.snapshot.engine;
    const engine = options.engine ?? (await environment.engines.open(engineName));
    try {
      const meta = recoverMeta(engine, recovered);
      // No write can fail before the replica exists.
      let replica: Replica | null = null;
      const failed = (error: Error): void => {
        if (replica !== null) replica.#applier.engineFailed(engine, error);
      };
      const state = createState({ engineName, engine, meta }, environment, shared.rowCache, recovered.group, failed);
      await state.machine.open(engine, state.rows);
      replica = new Replica(options, state);
      return replica;
    } catch (error) {
      await engine.close();
      throw asCorruption(error);
    }
  }

  // ---- Status

  get machine(): StateMachine {
    return this.#applier.state.machine;
  }

  get engine(): StateEngine {
    return this.#applier.state.rows.engine;
  }

  get engineName(): string {
    return this.#applier.state.engineName;
  }

  get role(): Role {
    return this.#core.role;
  }

  get term(): number {
    return this.#core.term;
  }

  get isLeader(): boolean {
    return this.#core.role === 'leader' && this.#lifecycle.active;
  }

  /** True for a leader that has applied an entry of its own term, and thus everything committed earlier. */
  get isReadyLeader(): boolean {
    return this.isLeader && hasAppliedInTerm(this.#core);
  }

  /** The leader's node. Null if it is unknown, or if this replica has stopped or failed. */
  get leaderNode(): NodeId | null {
    if (this.#core.leader === NO_REPLICA || !this.#lifecycle.active) return null;
    return this.nodeOf(this.#core.leader) ?? null;
  }

  get applied(): Index {
    return this.#core.appliedIndex;
  }

  get commit(): Index {
    return this.#core.commit;
  }

  /** How far the group has committed according to its leader. Unlike `commit`, it can exceed this replica's log. */
  get groupCommit(): number {
    return this.isLeader ? this.commit : Math.max(this.commit, this.#heardBound);
  }

  get lastIndex(): Index {
    return this.#core.lastIndex;
  }

  /** Size of the compacted entries that a leader retains on disk for followers that are catching up. */
  get retainedBytes(): number {
    return this.#catchUps.retainedBytes;
  }

  /**
   * True if the state is large and a follower needs entries or a snapshot that only this leader has. Another leader
   * would have to send it a whole new snapshot, so optional leadership transfers should wait.
   */
  get hasDependentFollower(): boolean {
    return this.#catchUps.hasDependentFollower;
  }

  /** Size of the entries in memory. */
  get logBytes(): number {
    return this.#core.logBytes;
  }

  /** Flushes the engine and discards the applied entries, except the last `tailBytes` and what active followers need. */
  compactLog(tailBytes = 0): Promise<void> {
    return this.#compaction.compact(tailBytes);
  }

  /** Returns null if the index is compacted or past the end of the log. */
  termAt(at: Index): Term | null {
    return this.#core.termAt(at);
  }

  /** Returns log entries, including uncommitted ones. Empty if `from` is compacted. */
  entriesFrom(from: Index, maxBytes: number): readonly Entry[] {
    return this.#core.entriesFrom(from, maxBytes);
  }

  /**
   * Yields the commands that this replica has not applied yet, in order: those in its log, then queued proposals.
   * @param lastEntries skips all but this many entries at the end of the log
   */
  *unappliedCommands(lastEntries = Number.POSITIVE_INFINITY): Generator<Uint8Array> {
    for (let index = Math.max(this.applied, this.lastIndex - lastEntries) + 1; index <= this.lastIndex; index++) {
      const [entry] = this.entriesFrom(index as Index, 0);
      if (entry?.kind === EntryKind.Command) yield entry.data;
    }
    for (const { data } of this.#inbox.waiting) yield data;
  }

  get failure(): string | null {
    return this.#lifecycle.failure;
  }

  /** True if `failure` is not corruption: the replica needs a newer build. */
  get unsupported(): boolean {
    return this.#lifecycle.unsupported;
  }

  /** See `ReplicaLifecycle.corrupt`. */
  get corrupt(): boolean {
    return this.#lifecycle.corrupt;
  }

  /** See `ReplicaLifecycle.diverged`. */
  get diverged(): boolean {
    return this.#lifecycle.diverged;
  }

  /**
   * True if the replica has stopped, failed or been removed from its group, so that its state no longer advances. A
   * removed replica gets no entries, but keeps running until it is deleted, because the group may still need its vote.
   */
  get halted(): boolean {
    return !this.#lifecycle.active || this.#core.isRemoved;
  }

  /** Calls `listener` when the replica halts. It must only schedule work. Returns a function to unsubscribe. */
  onHalt(listener: () => void): () => void {
    this.#haltListeners.add(listener);
    return () => this.#haltListeners.delete(listener);
  }

  get snapshotIncoming(): boolean {
    return this.#installer.inProgress;
  }

  /** Number of appended proposals that have not completed, including those of earlier terms. */
  get pendingProposals(): number {
    return this.#proposals.size;
  }

  /** Time since the last contact with the leader or, on the leader, with a quorum. Infinity if there was none. */
  leaderAgeMs(): number {
    return this.#leaderContact.ageMs();
  }

  /**
   * Upper bound on the age of the applied state: it contains everything committed at least this long ago. Normally at
   * most two heartbeat intervals plus a round trip. Infinity if unknown or if the replica has failed.
   */
  stalenessMs(): number {
    // A joining replica has no state until its first snapshot.
    if (!this.#lifecycle.active || this.#core.conf.voters.length === 0) return Number.POSITIVE_INFINITY;
    return this.#leaderContact.stalenessMs();
  }

  status(): CoreStatus {
    return this.#core.status();
  }

  /** On a leader, the progress of the snapshot in flight to `to`, or null if there is none. */
  snapshotProgress(to: ReplicaId): SnapshotProgress | null {
    return this.#senders.progress(to);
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

  /** Reports a failed read of this replica's rows. Corruption stops the replica; an I/O error stops the node. */
  reportReadError(error: Error): void {
    this.#lifecycle.fail(error);
  }

  /**
   * Resolves when everything applied so far can be read through `engine`. Also resolves, without that guarantee, if the
   * engine is closed or the replica has failed. A failed replica's engine stays readable.
   */
  settled(): Promise<void> {
    return this.#applier.state.rows.settled(this.#core.appliedIndex);
  }

  // ---- Inputs

  /** @param decoded see `StateMachine.screen` */
  propose(data: Uint8Array, waiter: ProposalWaiter, decoded?: unknown): void {
    if (!this.isLeader) {
      this.#env.stats.failedProposals.not_leader++;
      waiter.rejected('not_leader');
      return;
    }
    const kept = this.#blocks.keep(data);
    const refusal = this.machine.screen?.(kept, decoded) ?? null;
    if (refusal !== null) {
      waiter.applied(refusal, this.applied);
      return;
    }
    this.#inbox.add(kept, waiter);
    this.#schedule();
  }

  /**
   * Queues proposals instead of appending them, until every owner has resumed. A pause ends after the `maxMs` of its
   * first owner at the latest, so overlapping ones cannot starve proposers.
   */
  pauseProposals(owner: string, maxMs: number): void {
    this.#inbox.pause(owner, maxMs);
  }

  resumeProposals(owner: string): void {
    this.#inbox.resume(owner);
  }

  read(waiter: ReadWaiter): void {
    if (!this.halted && this.#reads.add(waiter)) this.#schedule();
    else waiter.rejected();
  }

  /**
   * Has the leader announce every commit at once for some seconds. Call it when using the applied state without `read`,
   * which can otherwise be a heartbeat interval behind. While the replica catches up on that, returns a promise that
   * resolves when it has, or after a short time if the leader does not respond.
   */
  keepCurrent(): Promise<void> | null {
    const wasCurrent = this.#currentTicks > 0 || this.isLeader;
    this.#currentTicks = Math.ceil((KEEP_CURRENT_MS / this.#env.settings.heartbeatMs) * TICKS_PER_HEARTBEAT);
    this.#core.deferCommits(false);
    if (wasCurrent) return this.#catchingUp;
    // The next acknowledgement would tell the leader only after another write. A ReadIndex request does so now.
    if (this.applied === this.lastIndex || this.leaderNode === null) {
      this.#core.readIndex(UNUSED_CONTEXT);
      this.#schedule();
      return null;
    }
    this.#catchingUp = readBarrier(this, this.#env.clock, MAX_CATCH_UP_MS).then(() => {
      this.#catchingUp = null;
    });
    return this.#catchingUp;
  }

  step(from: NodeId, message: Message): void {
    if (!this.#lifecycle.active || message.to !== this.id || !this.#peers.acceptSender(message.from, from)) return;
    if (message.type === MessageType.Append || message.type === MessageType.Heartbeat) {
      if (message.term >= this.#core.term) this.#leaderContact.seen();
    }
    if (message.type === MessageType.Append && message.entries.length > 0) {
      // Backpressure: dropping the Append slows the leader down and bounds memory when the engine is slow.
      if (!this.#isTooFarBehindFor(message)) this.#step({ ...message, entries: this.#blocks.keepAll(message.entries) });
      return;
    }
    this.#step(message);
    if (message.term !== this.#core.term) return;
    if (message.type === MessageType.Heartbeat) this.#noteHeartbeat(message);
    else if (message.type === MessageType.HeartbeatResponse && this.isLeader) this.#peers.onHeartbeatResponse(message);
  }

  /**
   * Entries that are already committed wait for nobody, so they are better left on the leader's disk. So are all entries
   * while the engine delays writes: a full queue would take minutes to drain, and the leader would see no progress.
   */
  #isTooFarBehindFor({ prevIndex, entries, commit }: Append): boolean {
    const canWait = commit >= prevIndex + entries.length || this.engine.delaysWrites === true;
    return this.#applier.overloaded || (canWait && this.#applier.backlogged);
  }

  #noteHeartbeat(message: Heartbeat): void {
    if (message.commitBound !== UNKNOWN_BOUND) this.#heardBound = message.commitBound;
    const asOfMs = this.#peers.heartbeatSentAfterMs(message);
    if (asOfMs !== null) this.#leaderContact.heartbeat(message.commitBound, asOfMs);
  }

  /** An invariant failure stops only this replica. */
  #step(message: Message): void {
    if (this.#sealed) return;
    try {
      this.#core.step(message);
    } catch (error) {
      this.#lifecycle.markFailed(asError(error));
      return;
    }
    // Heartbeat responses are half of an idle group's traffic and rarely need a turn.
    if (message.type !== MessageType.HeartbeatResponse || this.#core.hasReady()) this.#schedule();
  }

  onSnapshotFrame(from: NodeId, frame: SnapshotFrame): void {
    if (!this.#lifecycle.active) return;
    if (frame.kind === 'ack' || frame.kind === 'refuse') this.#senders.onFrame(frame);
    else this.#installer.onFrame(from, frame);
  }

  /** See `RaftCore.tick`. */
  tick(beat: boolean): void {
    if (!this.#lifecycle.active || this.#sealed) return;
    this.#firstCampaign.tick();
    if (this.#currentTicks > 0) this.#currentTicks--;
    this.#core.deferCommits(this.#currentTicks === 0);
    try {
      this.#core.tick(beat);
      this.#catchUps.tick();
    } catch (error) {
      this.#lifecycle.markFailed(asError(error));
      return;
    }
    if (this.isLeader) this.#leaderContact.noteConfirmed();
    if (this.#core.hasReady() || this.#reads.waiting || !this.#inbox.empty) this.#schedule();
  }

  /** Campaigns to lead a new group, so that leaders follow the planned placement. */
  campaignAsPreferredLeader(): void {
    this.#firstCampaign.start();
  }

  /** Reports a broken link to a node that others still reach. If it leads, no election will end the wait of reads. */
  linkBroken(node: NodeId): void {
    if ((this.leaderNode ?? node) === node) this.#reads.rejectAll();
  }

  /** Reports that a node's process has exited. If it was the leader, an election starts without the usual timeout. */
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

  /** Proposes a membership change. Rejects it as `outdated` unless `confIndex` still equals `seenAt`. */
  proposeConfChange(change: ConfChange, seenAt: Index): ConfChangeResult {
    if (!this.isLeader) return { ok: false, reason: 'not_leader', detail: 'this replica is not the leader' };
    const result = this.#core.proposeConfChange(change, seenAt);
    this.#schedule();
    return result;
  }

  /**
   * Stops taking part in the group until the next restart, and commits the whole log, because a lost majority may have
   * acknowledged any entry. Returns true once all are applied. Has no effect on a leader.
   */
  seal(): boolean {
    if (this.isLeader) return false;
    this.#sealed = true;
    this.#core.commitAll();
    this.#schedule();
    return this.applied === this.lastIndex;
  }

  get sealed(): boolean {
    return this.#sealed;
  }

  /** Processes everything queued since the last turn. Called by the host. */
  runTurn(): void {
    if (!this.#lifecycle.active) return;
    try {
      this.#readyLoop.turn();
      this.#reportRoleChange();
      // Committed entries are applied first, because their proposals still get a result.
      if (this.#core.isRemoved && this.applied === this.commit) this.#abandon();
    } catch (error) {
      this.#lifecycle.fail(asError(error));
    }
  }

  reportUnreachable(to: ReplicaId): void {
    if (this.#lifecycle.active) this.#core.reportUnreachable(to);
  }

  // ---- Role changes and shutdown

  #reportRoleChange(): void {
    const change = this.#roles.update(this.#core);
    if (change === null) return;
    // The election counts as quorum contact. The first heartbeat can precede the first tick.
    if (this.role === 'leader' && change === 'role') this.#leaderContact.noteConfirmed();
    if (this.role !== 'leader') {
      this.#forgetFollowers();
      this.#inbox.rejectAll('not_leader');
    }
    this.#env.changed(this.group);
  }

  /** Completes everything that waits for a replica that has halted. */
  #abandon(): void {
    this.#inbox.rejectAll('not_leader');
    this.#proposals.abandonAll();
    this.#reads.abandonAll();
    for (const listener of this.#haltListeners) listener();
    this.#haltListeners.clear();
    this.#forgetFollowers();
  }

  #forgetFollowers(): void {
    this.#senders.abortAll();
    this.#catchUps.clear();
    this.#catchUpReader.stop();
  }

  /** True once `stop` has been called. */
  get stopped(): boolean {
    return this.#stopping !== null;
  }

  /** Completes all waiters and closes the engines. Does not wait for log writes. */
  stop(): Promise<void> {
    this.#stopping ??= this.#stop();
    return this.#stopping;
  }

  async #stop(): Promise<void> {
    // Starts writing the buffered rows, so that the next start need not replay them.
    void this.settled();
    this.#lifecycle.stop();
    await this.#installer.stopReceiving();
    await this.#installer.settled();
    await this.#installer.close();
    await this.#applier.state.rows.close();
    await this.#senders.settled();
    await this.#stopNote.close();
  }

  #event(level: EventLevel, text: string, fields: Readonly<Record<string, unknown>> = {}): void {
    this.#env.event(level, text, { group: this.group, replica: this.id, ...fields });
  }
}
