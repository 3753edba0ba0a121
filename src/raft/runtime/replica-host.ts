/**
 * Hosts all replicas of a node: creates and removes them, dispatches incoming frames, and runs their ticks and turns.
 */

import {
  type ConfState,
  DivergedError,
  type GroupId,
  index,
  type Member,
  NO_MEMBERS,
  type NodeId,
  type ReplicaId,
  term,
} from '../core/index.ts';
import { every } from '../periodic.ts';
import {
  Channel,
  type RecoveredGroup,
  type SnapshotThrottle,
  type StateEngine,
  type Timer,
  type Transport,
} from '../ports.ts';
import { decodeMessages } from '../transport/index.ts';
import { RowCache } from './apply/row-cache.ts';
import { asError, isCorruption, ReplicaCorruptError, UnsupportedFormatError } from './context/corruption.ts';
import { type ReplicaEnvironment, TICKS_PER_HEARTBEAT } from './context/environment.ts';
import { RaftStats } from './context/raft-stats.ts';
import { DiskMonitor } from './disk-monitor.ts';
import { forcedLog, forcedReplicaId } from './forced-log.ts';
import { Forker } from './forker.ts';
import { GroupEngines } from './group-engines.ts';
import { PeerOutbox } from './peer-outbox.ts';
import { ProposalGate } from './proposal-gate.ts';
import { PauseDetector } from './read/pause-detector.ts';
import { ReadBudget } from './read/read-budget.ts';
import { Replica, type SharedResources } from './replica.ts';
import { decodeSnapshotFrame } from './snapshot/snapshot-codec.ts';
import { readStopNote } from './stop-note.ts';
import { TurnLoop } from './turn-loop.ts';

interface ReplicaHostOptions
  extends Pick<
    ReplicaEnvironment,
    'clock' | 'random' | 'log' | 'engines' | 'settings' | 'newMachine' | 'fatal' | 'event'
  > {
  readonly transport: Transport;
  /** Without one, snapshots run at full speed. */
  readonly throttle?: SnapshotThrottle | undefined;
  /** Default: always. */
  readonly maySendFiles?: ReplicaEnvironment['maySendFiles'];
  /** Called with the number of groups in the log before any is opened. If it throws, `open` rejects. */
  readonly beforeResume?: ((groups: number) => void) | undefined;
  /** Called when a replica is created or removed, or its role, leader or health changes. */
  readonly changed: (group: GroupId) => void;
}

/** A replica that has failed. It does not vote or acknowledge. Its files stay until it is removed. */
interface FailedReplica {
  readonly group: GroupId;
  /** Null if the log is too corrupt to identify the replica. */
  readonly id: ReplicaId | null;
  readonly reason: string;
  /** The replica is not corrupted: it needs a newer build, and must not be rebuilt. */
  readonly unsupported: boolean;
  /** The replica disagrees with its group about committed entries. It is never rebuilt or removed. */
  readonly diverged: boolean;
}

/** How often to check for a full disk while waiting for a group to be created or removed. */
const FULL_POLL_MS = 100;

export class ReplicaHost {
  readonly stats = new RaftStats();
  readonly disk: DiskMonitor;
  readonly #options: ReplicaHostOptions;
  readonly #environment: ReplicaEnvironment;
  readonly #engines: GroupEngines;
  readonly #forker: Forker;
  readonly #shared: SharedResources;
  readonly #replicas = new Map<GroupId, Replica>();
  readonly #failed = new Map<GroupId, FailedReplica>();
  /** Groups being created, replaced or removed. Each has one operation at a time, and `close` waits for them. */
  readonly #busy = new Map<GroupId, Promise<void>>();
  readonly #outbox: PeerOutbox;
  readonly #turns: TurnLoop;
  #ignoresMessages = (): boolean => false;
  #tick: Timer | null = null;
  #closed = false;
  #closing: Promise<void> | null = null;

  private constructor(options: ReplicaHostOptions) {
    this.#options = options;
    this.disk = new DiskMonitor(options.log, options.engines);
    this.#engines = new GroupEngines(options.engines);
    this.#shared = {
      rowCache: new RowCache(options.settings.rowCacheBytes, options.settings.rowHashSeed),
      servedFromDisk: new Map(),
      largeSnapshots: new Map(),
      pauseDetector: new PauseDetector(options.clock, options.settings.heartbeatMs),
      proposalGate: new ProposalGate(options.clock),
      readBudget: new ReadBudget(options.clock),
    };
    this.#turns = new TurnLoop(options.clock, this.#shared.readBudget, () => {
      this.#shared.proposalGate.endTurn();
      this.#outbox.flush();
    });
    this.#outbox = new PeerOutbox({
      clock: options.clock,
      transport: options.transport,
      wake: () => this.#turns.wake(),
      unreachable: (group, to) => this.get(group)?.reportUnreachable(to),
    });
    this.#environment = {
      clock: options.clock,
      random: options.random,
      log: options.log,
      engines: options.engines,
      disk: this.disk,
      throttle: options.throttle,
      settings: options.settings,
      newMachine: options.newMachine,
      sendRaft: (to, group, message) => this.#outbox.add(to, group, message),
      sendSnapshot: (to, frame, lane) => options.transport.send(to, Channel.Snapshot, frame, lane),
      maySendFiles: options.maySendFiles ?? (() => true),
      newEngineName: (group) => this.#engines.newName(group),
      changed: (group) => options.changed(group),
      fatal: (error) => options.fatal(error),
      event: options.event,
      stats: this.stats,
      offerFork: (from, fork) => this.#forker.offer(from, fork),
    };
    this.#forker = new Forker(this.#environment, {
      get: (group) => this.get(group),
      engineNames: (group) => this.#engines.namesOf(group),
      unlessBusy: (group, work) => this.#unlessBusy(group, work),
      replace: (old, log, engine) => this.#replace(old, log, engine),
    });
  }

  /**
   * Resumes every group in the log and deletes unreferenced engines. Corrupt replicas are marked as failed. Any other
   * failure closes all replicas and rejects.
   */
  static async open(options: ReplicaHostOptions): Promise<ReplicaHost> {
    const recovered = options.log.recovered();
    options.beforeResume?.(recovered.size);
    const host = new ReplicaHost(options);
    await host.#engines.recover(recovered);
    try {
      for (const group of recovered.values()) await host.#resume(group);
    } catch (error) {
      await host.close();
      throw error;
    }
    for (const replica of host.#replicas.values()) host.#logResumed(replica);
    options.transport.onFrame(Channel.Raft, (from, frame) => host.#onRaftFrame(from, frame));
    options.transport.onFrame(Channel.Snapshot, (from, frame) => host.#onSnapshotFrame(from, frame));
    options.transport.onPeer((peer, event) => {
      if (event.kind === 'gone') for (const replica of host.#replicas.values()) replica.nodeGone(peer);
    });
    host.#tick = every(options.clock, options.settings.heartbeatMs / TICKS_PER_HEARTBEAT, (lateMs) =>
      host.#onTick(lateMs),
    );
    return host;
  }

  /** Logs what a replica has recovered, before any message can change it. `quorate chaos` checks these fields. */
  #logResumed(replica: Replica): void {
    const { id, term, vote, lastIndex } = replica.status();
    const log = { last_index: lastIndex, last_term: replica.termAt(lastIndex) };
    this.#options.event('info', 'replica resumed', { group: replica.group, replica: id, term, vote, ...log });
  }

  async #resume(recovered: RecoveredGroup, engine?: StateEngine): Promise<void> {
    const { voters, outgoing, learners } = recovered.snapshot.conf;
    const members = [...voters, ...outgoing, ...learners];
    const id = members.find((member) => member.node === this.#options.transport.self)?.id;
    // A group whose records are all lost names no engine.
    const { engine: engineName } = recovered.snapshot;
    const stopped = engineName === '' ? null : await readStopNote(this.#options.engines, engineName);
    if (stopped !== null) {
      this.#markFailed(recovered.group, id ?? null, stopped);
    } else if (recovered.corruption !== null) {
      this.#markFailed(recovered.group, null, new ReplicaCorruptError(recovered.corruption));
    } else if (id === undefined) {
      const reason = `the group's stored configuration does not include ${this.#options.transport.self}`;
      this.#markFailed(recovered.group, null, new ReplicaCorruptError(reason));
    } else {
      try {
        const replica = await this.#openReplica(id, recovered, engine).catch((error: unknown) =>
          this.#reopenIfBlank(id, recovered, error),
        );
        this.#replicas.set(recovered.group, replica);
      } catch (error) {
        if (!(error instanceof UnsupportedFormatError) && !isCorruption(error)) throw error;
        this.#markFailed(recovered.group, id, error);
      }
    }
  }

  #openReplica(id: ReplicaId, recovered: RecoveredGroup, engine?: StateEngine): Promise<Replica> {
    const schedule = (replica: Replica): void => this.#turns.schedule(replica);
    return Replica.open({ id, recovered, engine, environment: this.#environment, shared: this.#shared, schedule });
  }

  /**
   * Gives a blank replica a new engine if its own is corrupt, and otherwise throws `error`. A blank replica never writes
   * to its engine, and a fork or a snapshot would have made the log name another one. Its term and vote are in the log,
   * which is intact and stays, so the replica forgets nothing.
   */
  async #reopenIfBlank(id: ReplicaId, recovered: RecoveredGroup, error: unknown): Promise<Replica> {
    const { group, snapshot } = recovered;
    if (!isCorruption(error) || snapshot.conf.voters.length > 0) throw error;
    this.#options.event('warn', `creating the empty database of a blank replica again: ${error.message}`, { group });
    await this.#options.engines.remove(snapshot.engine);
    return this.#openReplica(id, recovered);
  }

  #markFailed(group: GroupId, id: ReplicaId | null, error: Error): void {
    const unsupported = error instanceof UnsupportedFormatError;
    const diverged = error instanceof DivergedError;
    this.#replicas.delete(group);
    this.#failed.set(group, { group, id, reason: error.message, unsupported, diverged });
    const cause = unsupported ? '' : `${diverged ? 'has diverged' : 'is damaged'} and `;
    this.#options.event('error', `replica ${cause}was not started: ${error.message}`, { group });
  }

  // ---- Replicas

  get(group: GroupId): Replica | undefined {
    return this.#replicas.get(group);
  }

  failed(group: GroupId): FailedReplica | undefined {
    const replica = this.#replicas.get(group);
    if (replica === undefined || replica.failure === null) return this.#failed.get(group);
    const { id, failure: reason, unsupported, diverged } = replica;
    return { group, id, reason, unsupported, diverged };
  }

  /** The failed replicas whose files are corrupt. */
  corrupt(): readonly FailedReplica[] {
    const running = [...this.#replicas.values()].filter((replica) => replica.corrupt);
    const unopened = [...this.#failed.values()].filter(({ unsupported, diverged }) => !unsupported && !diverged);
    return [...unopened, ...running.map(({ group }) => this.failed(group)!)];
  }

  /** The failed replicas that have diverged, including those that no longer belong to their group. */
  diverged(): readonly FailedReplica[] {
    const groups = [...this.#failed.keys(), ...this.#replicas.keys()];
    return groups.flatMap((group) => this.failed(group) ?? []).filter(({ diverged }) => diverged);
  }

  /** Groups that were found failed at startup. `groups` does not list them. */
  unopenedGroups(): readonly GroupId[] {
    return [...this.#failed.keys()];
  }

  groups(): readonly GroupId[] {
    return [...this.#replicas.keys()];
  }

  /**
   * How long a message that arrives now may have waited in a socket buffer. Normally a few ticks; longer after a
   * process pause or host suspend.
   */
  maxMessageAgeMs(): number {
    return this.#shared.pauseDetector.nowMs() - this.#shared.pauseDetector.asOfMs();
  }

  /** True if the group is running, failed, or being created or removed. */
  has(group: GroupId): boolean {
    return this.#replicas.has(group) || this.#failed.has(group) || this.#busy.has(group);
  }

  /** True from the checkpoint until the replica has started from it, or the fork has failed. */
  isForking(group: GroupId): boolean {
    return this.#forker.inFlight.has(group);
  }

  /** The number of groups for which `has` is true. */
  get size(): number {
    return new Set([...this.#replicas.keys(), ...this.#failed.keys(), ...this.#busy.keys()]).size;
  }

  /** Returns false only if the group's local replica is known to have a different id. */
  matchesReplica(group: GroupId, id: ReplicaId): boolean {
    const known = this.#replicas.get(group)?.id ?? this.#failed.get(group)?.id ?? null;
    return known === null || known === id;
  }

  /**
   * Creates the local replica of a new group. All members must pass the same `members`, which become the configuration
   * at index 0. Does nothing if the group exists.
   */
  create(group: GroupId, id: ReplicaId, members: readonly Member[], campaign: boolean): Promise<void> {
    if (this.has(group) || this.#closed) return Promise.resolve();
    return this.#runExclusive(group, () =>
      this.#createReplica(group, id, { ...NO_MEMBERS, voters: members }, campaign),
    );
  }

  /**
   * Creates the local replica of an existing group. It starts as a learner with no known voters, and rejects entries
   * until a snapshot or a fork provides the configuration. Does nothing if the group exists locally.
   */
  join(group: GroupId, id: ReplicaId): Promise<void> {
    if (this.has(group) || this.#closed) return Promise.resolve();
    const self = { id, node: this.#options.transport.self };
    return this.#runExclusive(group, () => this.#createReplica(group, id, { ...NO_MEMBERS, learners: [self] }, false));
  }

  async #createReplica(group: GroupId, id: ReplicaId, conf: ConfState, campaign: boolean): Promise<void> {
    const base = { index: index(0), term: term(0) };
    const snapshot = { ...base, conf, engine: this.#engines.newName(group) };
    const hardState = { term: term(0), vote: 0, commit: index(0) };
    await this.disk.track('log', this.#options.log.append({ group, hardState, snapshot, entries: [] }));
    if (this.#closed) return;
    // Delete leftovers of failed attempts, which would otherwise accumulate as the caller retries.
    await this.#engines.removeAll(group);
    if (this.#closed) return;
    const recovered = { group, hardState, snapshot, compacted: base, entries: [], corruption: null };
    const replica = await this.#openReplica(id, recovered);
    if (this.#closed) return replica.stop();
    this.#replicas.set(group, replica);
    this.#options.event('info', 'replica created', { group, replica: id });
    if (campaign) replica.campaignAsPreferredLeader();
    this.#options.changed(group);
    return undefined;
  }

  /**
   * Makes a replica the only voter of its group and commits `commands`, atomically across crashes. Its `seal` must have
   * returned true, and `generation` must be new to the group. Does nothing while the group is busy.
   */
  force(group: GroupId, generation: number, commands: readonly Uint8Array[]): Promise<void> {
    return this.#unlessBusy(group, async () => {
      const { transport, event } = this.#options;
      const sealed = this.#replicas.get(group);
      if (sealed === undefined) return;
      // The new log lacks the old entries, so their effects must be durable first.
      await sealed.settled();
      await sealed.engine.flush();
      if (this.#closed || sealed.failure !== null) return;
      await this.#replace(sealed, forcedLog(sealed, transport.self, generation, commands));
      event('warn', 'replica continues as the only voter', { group, replica: forcedReplicaId(generation) });
      this.#replicas.get(group)?.campaignAsPreferredLeader();
    });
  }

  /** Restarts a replica from a new log. Pass the `engine` that the log names if it is already open. */
  async #replace(old: Replica, log: RecoveredGroup, engine?: StateEngine): Promise<void> {
    await Promise.all([old.stop(), this.#options.log.append(log)]);
    if (this.#closed) return engine?.close();
    await this.#resume(log, engine);
    if (this.#closed) await this.#replicas.get(log.group)?.stop();
    else this.#options.changed(log.group);
  }

  /** Stops a replica, failed or not, and deletes its log and data. Does nothing if it has diverged. */
  remove(group: GroupId): Promise<void> {
    const known = this.#replicas.has(group) || this.#failed.has(group);
    if (!known || this.failed(group)?.diverged || this.#busy.has(group) || this.#closed) return Promise.resolve();
    return this.#runExclusive(group, () => this.#remove(group));
  }

  async #remove(group: GroupId): Promise<void> {
    const replica = this.#replicas.get(group);
    this.#replicas.delete(group);
    this.#failed.delete(group);
    await replica?.stop();
    const logRemoved = this.#options.log.remove(group);
    // On a full disk, delete the engine first, since it may hold the space the log needs. A crash in between leaves at
    // worst a failed replica, which is removed again.
    await this.#doneOrFull(logRemoved);
    await Promise.all([logRemoved, this.#engines.removeAll(group)]);
    this.#options.event('info', 'replica removed', { group });
    this.#options.changed(group);
  }

  /** Waits until `written` settles or the disk is full. Polls, because this very write may fill the disk. */
  #doneOrFull(written: Promise<unknown>): Promise<void> {
    const { clock, log } = this.#options;
    return new Promise((resolve, reject) => {
      let timer: Timer | null = null;
      const poll = (): void => {
        if (log.full) resolve();
        else timer = clock.after(FULL_POLL_MS, poll);
      };
      poll();
      written.then(() => resolve(), reject).finally(() => timer?.cancel());
    });
  }

  /** Does nothing while the group is busy. A failure stops the node. */
  #unlessBusy(group: GroupId, work: () => Promise<void>): Promise<void> {
    if (this.#busy.has(group) || this.#closed) return Promise.resolve();
    return this.#runExclusive(group, work).catch((error: unknown) => {
      if (!this.#closed) this.#options.fatal(asError(error));
    });
  }

  #runExclusive(group: GroupId, work: () => Promise<void>): Promise<void> {
    const done = work().finally(() => this.#busy.delete(group));
    this.#busy.set(group, done);
    return done;
  }

  // ---- Frames and ticks

  /** Drops all incoming frames while `condition` holds, so that no replica votes, acknowledges or wins an election. */
  ignoreMessagesWhile(condition: () => boolean): void {
    this.#ignoresMessages = condition;
  }

  #onRaftFrame(from: NodeId, frame: Buffer): void {
    if (this.#closed || this.#ignoresMessages()) return;
    decodeMessages(frame, (group, message) => this.#recipient(group)?.step(from, message));
  }

  #onSnapshotFrame(from: NodeId, bytes: Buffer): void {
    if (this.#closed || this.#ignoresMessages()) return;
    const frame = decodeSnapshotFrame(bytes);
    if (frame === null) this.#options.event('warn', 'dropped a malformed snapshot frame', { from });
    else this.#recipient(frame.group)?.onSnapshotFrame(from, frame);
  }

  /**
   * A replica gets no messages while it is being forked. It is still blank, so it would reject the new leader's entries,
   * and be sent a snapshot that the fork is about to make unnecessary.
   */
  #recipient(group: GroupId): Replica | undefined {
    return this.isForking(group) ? undefined : this.#replicas.get(group);
  }

  #onTick(lateMs: number): void {
    this.stats.delays.ticks++;
    this.stats.delays.tickLateMs += lateMs;
    this.#shared.proposalGate.tick(lateMs);
    this.#shared.pauseDetector.tick();
    for (const replica of this.#replicas.values()) replica.tick(this.#shared.pauseDetector.isHeartbeatTick);
  }

  /**
   * Stops all replicas. Waits for creations and removals in flight, unless the disk is full. The caller closes the
   * transport, log and engines afterwards.
   */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    this.#closed = true;
    this.#tick?.cancel();
    this.#turns.close();
    this.#outbox.close();
    const stopped = await Promise.allSettled([...this.#replicas.values()].map((replica) => replica.stop()));
    await this.#doneOrFull(Promise.allSettled(this.#busy.values()));
    const failed = stopped.find((result) => result.status === 'rejected');
    if (failed !== undefined) throw failed.reason;
  }
}
