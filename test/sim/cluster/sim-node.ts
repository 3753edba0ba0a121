/** A machine of the simulator. Adds disk and process faults, and reports any error that no fault explains. */

import { DrainedWhileDownError } from '../../../src/kv/cluster/peers/decommission.ts';
import type { NodeSetup } from '../../../src/kv/node/index.ts';
import type { JournalSize } from '../../../src/kv/storage/store/index.ts';
import type { GroupId, RaftSettings } from '../../../src/raft/index.ts';
import { LogFullError } from '../../../src/raft/log/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { SimClock, type SimScheduler } from '../../support/clock.ts';
import { type DiskCopy, SimDisk } from '../../support/disk.ts';
import { DurableLog, type PersistedState } from '../../support/durable-log.ts';
import { type CrashKind, type EnginesCopy, NO_SPACE } from '../../support/engine/sim-engine.ts';
import type { SimNetwork } from '../../support/network.ts';
import { ProcessGone } from '../../support/process-gone.ts';
import { recoverAfterPowerCut, SimLog, type SimLogOptions } from '../../support/sim-log.ts';
import { SimMachine } from '../../support/sim-machine.ts';
import { SHORT_PAUSE_MS } from '../common/constants.ts';
import type { Trace } from '../common/trace.ts';
import { CHECKED_NEW_LOGS, checkPowerCut, INITIAL_SYNCS } from '../invariants/durability/survives-power-cuts.ts';
import { checkSyncedOffset } from '../invariants/durability/synced-offset.ts';
import { checkPeerIncarnation } from '../invariants/membership/peer-incarnation.ts';

/** From the pinning of the files until the checkpoint is open. */
const CHECKPOINT_DELAYS_MS = [0.2, 0.2, 0.2, 5, 30, 30, 300, 5_000] as const;

export interface SimNodeOptions {
  readonly id: string;
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly bootstrap: Omit<NonNullable<NodeSetup['bootstrap']>, 'nodes'>;
  /** Current peer addresses of the initial members, by id. Read at each start. */
  readonly initialMembers: Map<string, string>;
  /** The initial members to join through, or null if this node is one of them. */
  readonly joins: readonly string[] | null;
  readonly raft: RaftSettings;
  readonly journal: JournalSize;
  /** Clock rate relative to true time. */
  readonly clockRate: number;
  readonly labels: Readonly<Record<string, string>>;
  /** Maximum latency of a log sync. */
  readonly syncMs: number;
  readonly failed: (what: string) => void;
  /** Called when a process or replica may have started or stopped. */
  readonly changed: () => void;
  /** Called before a mid-step crash, so that invariants see state whose effects peers may already have received. */
  readonly dying: () => void;
  /** True if migration pages may lose records, which makes digest mismatches expected. */
  readonly tornPages: boolean;
  /** True if any node was wiped, which makes incarnation errors expected. */
  readonly anyWiped: () => boolean;
  /** Called when the process exits on its own, as it must after a failed sync. */
  readonly ended: (node: SimNode) => void;
}

/** Allows for two rounds of leadership transfer and for stalled disks. */
const STOP_LIMIT_MS = 30_000;
const IO_ERROR = 'EIO: i/o error, fdatasync';

/** Shuts down in the same order as `startNode`. */
async function closeAll({ node, transport, log }: SimMachine, repairMs: number): Promise<void> {
  if (repairMs > 0) await node!.prepareStop(repairMs);
  await node!.transferLeaderships();
  await node!.close();
  await transport!.close();
  await log!.close();
}

/** Where a mid-step crash happens. */
export interface CrashPoint {
  /** What to count: events, disk operations, or disk operations from the next segment creation or removal. */
  readonly unit: 'steps' | 'changes' | 'segments';
  /** How many of them complete before the crash. */
  readonly after: number;
  /** For events: see `Interruption` in test/support/clock.ts. */
  readonly continuations: number | null;
  readonly kind: CrashKind;
  /** Called after the crash. Responsible for restarting the node. */
  readonly died: () => void;
}

export type CorruptionTarget = 'log' | 'row' | 'block';
export interface Corruption {
  readonly what: string;
  /** Key of the corrupted row, or null if the log was corrupted. */
  readonly row: Buffer | null;
}

export type DiskFault = 'none' | 'corrupt' | 'wiped' | 'rolled_back';

/** A point-in-time copy of a node's disk. */
export interface NodeCopy {
  readonly disk: DiskCopy;
  readonly engines: EnginesCopy;
  readonly clusterId: string | null;
}

export class SimNode extends SimMachine {
  /** Short enough that every run trims its history and some cursors expire. The running node sees changes. */
  readonly watch = { retentionMs: 20_000, historyBytes: 2 ** 28 };
  readonly #options: SimNodeOptions;
  /** One record per disk, current last. Wiped disks are kept because earlier commits relied on them. */
  readonly #durable = [new DurableLog()];
  /** The clock of the process that is shutting down gracefully. */
  #stopping: SimClock | null = null;
  /** Time that earlier processes spent suspended. */
  #sleptMs = 0;
  #starts = 0;
  #addressChanges = 0;
  /** The addresses in the configuration of the latest start. */
  #configuredPeers: ReadonlyMap<string, string> = new Map();
  /** True if an injected I/O error is expected to terminate the process. */
  #fatalErrorPending = false;
  /** True if an I/O error was injected into the current process. */
  #syncFails = false;
  #diskFault: DiskFault = 'none';
  #crashPoint: CrashPoint | null = null;
  /** True while a starting process is opening its log. */
  #opening = false;
  /** Probability that creating an engine fails for lack of space. */
  engineFailureRate = 0;
  /** Called before each write to the log. */
  onLogWrite: ((bytes: Uint8Array, offset: number) => void) | null = null;

  constructor(options: SimNodeOptions) {
    super(options.id, options.network);
    this.#options = options;
    this.labels = options.labels;
    // The disks of `slow_disk` differ for the whole run. Scenarios must be able to put a leader on any of them.
    this.slowMarginMs = 120;
    this.#installDisk('disk');
    const busy = options.random.fork('busy');
    this.busyShare = busy.chance(0.7) ? 0 : busy.between(0.3, 0.9);
  }

  #installDisk(name: string): void {
    this.disk = this.#newDisk(name);
    const { random } = this.#options;
    const delays = random.fork('engine');
    // Slow reads on some nodes let other events interleave with scans.
    const reads = random.fork('slow reads');
    const slow = reads.chance(0.15);
    const failures = random.fork('engines refused');
    this.resetEngines({
      failsToCreate: () => failures.chance(this.engineFailureRate),
      delayMs: (operation) => {
        if (operation === 'checkpoint') return delays.pick(CHECKPOINT_DELAYS_MS);
        return slow && operation === 'read' ? reads.between(0.02, 30) : delays.between(0.02, 0.4);
      },
    });
  }

  /** True if the node has ever been started. */
  get started(): boolean {
    return this.#starts > 0;
  }

  /** The initial members to join through, or null if this node is one of them. */
  get joins(): readonly string[] | null {
    return this.#options.joins;
  }

  get raft(): RaftSettings {
    return this.#options.raft;
  }

  get isInitialMember(): boolean {
    return this.joins === null;
  }

  get up(): boolean {
    return this.clock !== null;
  }

  /** True if the entry is durable on this node, or was before its disk was lost. */
  holds(group: GroupId, index: number, term: number): boolean {
    return this.#durable.some((durable) => durable.holds(group, index, term));
  }

  /** True if the node has persisted, on any of its disks, that the entry is committed. */
  hasCommitted(group: GroupId, index: number): boolean {
    return this.#durable.some((durable) => durable.hasCommitted(group, index));
  }

  /** True if the log is out of space. */
  get full(): boolean {
    return this.log?.full === true;
  }

  get paused(): boolean {
    return this.clock?.paused === true;
  }

  /** Total time spent suspended, which the node's own measurements miss. */
  get sleptMs(): number {
    return this.#sleptMs + (this.clock?.sleptSoFarMs ?? 0);
  }

  /**
   * Starts the process in the background unless it is running. An unexpected startup error fails the run. `settings`
   * apply to this process only.
   */
  start(settings: Partial<RaftSettings> = {}): void {
    this.#start(settings).catch((error: Error) => this.#options.failed(`${this.id} failed to start: ${error.stack}`));
  }

  async #start(settings: Partial<RaftSettings>): Promise<void> {
    const { id, scheduler, random, trace, raft, journal, clockRate, bootstrap, initialMembers, joins } = this.#options;
    if (this.up) return;
    if (this.isDrained) this.#discardData();
    const number = ++this.#starts;
    this.#syncFails = false;
    const stream = random.fork(`life-${number}`);
    const clock = new SimClock(scheduler, { rate: clockRate });
    this.#arm(clock);
    trace.add(id, 'starts');
    this.#configuredPeers = new Map(this.#options.initialMembers);
    const log = this.#openLog({
      disk: this.disk,
      durable: this.#durable.at(-1)!,
      lost: (what) => {
        if (!this.unreliable) this.#options.failed(`${id} lost durable data: ${what}`);
      },
      clock,
      random: stream.fork('log'),
      // Small steps let appends, compactions and removals interleave with segment cleaning.
      maintenanceBytes: stream.fork('cleaner').pick([1_024, 64 * 1024]),
      syncLatencyMinMs: Math.min(0.2, this.#options.syncMs / 4),
      syncLatencyMaxMs: this.#options.syncMs,
    });
    if (log === null) return;
    const alive = (): boolean => this.clock === clock;
    const fatal = (error: Error): void => {
      if (error instanceof DrainedWhileDownError) scheduler.after(0, () => alive() && this.#reopen());
      else if (alive()) this.#exitOnFatalError(error);
    };
    log.onFailure(fatal);
    await this.boot({
      clock,
      log,
      random: stream,
      setup: {
        bootstrap: joins === null ? { ...bootstrap, nodes: new Map(initialMembers) } : null,
        join: joins?.map((seed) => initialMembers.get(seed)!) ?? [],
        raft: { ...raft, ...settings },
        watch: this.watch,
        journal,
      },
      hooks: {
        event: (level, text, fields) => {
          if (!alive()) return;
          this.#options.changed();
          // Stacks contain local paths, and a trace must be identical on every machine.
          const { stack: _, ...traced } = fields;
          trace.add(id, `${level} ${text} ${JSON.stringify(traced)}`);
          if (level === 'error' && !this.#isExpectedError(text, fields))
            this.#options.failed(`${id}: ${text} ${JSON.stringify(fields)}`);
        },
        audit: () => {},
        recentEvents: () => [],
        fatal,
      },
      onPeer: (peer, event) => {
        const violation = this.clusterId === null ? null : checkPeerIncarnation(this.knownPeers, peer, event);
        if (violation !== null) this.#options.failed(`peer incarnation: ${id} ${violation}`);
      },
    }).catch((error: Error) => alive() && this.#onStartError(error));
    this.#options.changed();
  }

  #discardData(): void {
    this.#durable.push(new DurableLog());
    this.#installDisk(`disk ${this.#durable.length}`);
    this.reincarnate();
    this.#options.trace.add(this.id, `was drained and becomes ${this.incarnation}`);
  }

  #reopen(): void {
    this.crash('kill');
    this.start();
  }

  /** Schedules a mid-step crash of the current or next process. null cancels it. */
  crashAt(crashPoint: CrashPoint | null): void {
    this.#crashPoint = crashPoint;
    const die = (): void => this.#crashNow(crashPoint!);
    if (crashPoint === null || crashPoint.unit === 'steps') this.disk.interrupt(null);
    else this.disk.interrupt({ after: crashPoint.after, fromNextFile: crashPoint.unit === 'segments', die });
    if (this.clock !== null) this.#arm(this.clock);
  }

  #arm(clock: SimClock): void {
    const crashPoint = this.#crashPoint;
    if (crashPoint?.unit !== 'steps') clock.interrupt(null);
    else clock.interrupt({ ...crashPoint, die: () => this.#crashNow(crashPoint) });
  }

  #crashNow(crashPoint: CrashPoint): void {
    const { unit, continuations, kind } = crashPoint;
    const where = continuations === null ? 'before the event' : `after ${continuations} continuations`;
    this.#options.trace.add(this.id, `mid-step crash (${unit}${unit === 'steps' ? `, ${where}` : ''})`);
    this.#options.dying();
    this.crash(kind);
    crashPoint.died();
  }

  /** Permanent damage to the disk. A damaged node is not required to serve again. */
  get diskFault(): DiskFault {
    return this.#diskFault;
  }

  /**
   * True if the disk is corrupt or wiped, so the node may exit or fail to start. A rolled-back disk is consistent and
   * has no such excuse.
   */
  get unreliable(): boolean {
    return this.#diskFault === 'corrupt' || this.#diskFault === 'wiped';
  }

  /** True if an injected I/O error will terminate the process at some later write, possibly after the fault phase. */
  get fatalErrorPending(): boolean {
    return this.#fatalErrorPending;
  }

  /** Fails the next sync. The process must exit. */
  failSync(): void {
    if (!this.up) return;
    this.#fatalErrorPending = true;
    this.#syncFails = true;
    this.disk.failNextSync(Object.assign(new Error(IO_ERROR), { code: 'EIO' }));
  }

  /** Fails all writes to one engine. The process must exit and then recover from its log. */
  failEngine(random: SeededRandom): void {
    const open = this.engines.openNames();
    if (!this.up || open.length === 0) return;
    const name = random.pick(open);
    this.#fatalErrorPending = true;
    this.#syncFails = true;
    this.#options.trace.add('nemesis', `writes of engine ${name} on ${this.id} fail`);
    this.engines.failWrites(name, new Error(IO_ERROR));
  }

  /** Limits the log to `freeBytes` more bytes. If `nearlyFull` is set, the free-space check reports it. */
  limitDisk(freeBytes: number, nearlyFull = false): void {
    this.disk.nearlyFull = nearlyFull;
    this.disk.limitTo(this.disk.usedBytes() + freeBytes);
  }

  /** Sets the sync latency of the current process. null restores the default. */
  setSyncLatency(maxMs: number | null, minMs?: number): void {
    const limitMs = maxMs ?? this.#options.syncMs;
    this.log?.setSyncLatency(minMs ?? limitMs / 4, limitMs);
  }

  setLogStepDelay(pauseMs: number): void {
    if (this.log !== null) this.log.stepDelayMs = pauseMs;
  }

  /** Simulates a power cut on a copy of the log, and fails the run if the copy does not recover. */
  checkPowerCutOnCopy(random: SeededRandom): void {
    const violation = this.unreliable ? null : checkPowerCut(this.disk, this.#durable.at(-1)!, random);
    if (violation !== null) this.#options.failed(`after a power cut the log of ${this.id} ${violation}`);
  }

  /**
   * Flips a bit in the log or in an eligible row, or makes a block of rows unreadable. Returns null if there was
   * nothing to corrupt.
   */
  corrupt(
    random: SeededRandom,
    where: CorruptionTarget,
    eligible: (row: Buffer) => boolean = () => true,
  ): Corruption | null {
    const before = this.#diskFault;
    this.#diskFault = 'corrupt';
    if (where === 'log') {
      const flipped = this.disk.flipSomewhere();
      if (flipped !== null) return { what: `${flipped.name} at ${flipped.byte}`, row: null };
    } else {
      for (const name of random.shuffle(this.engines.names())) {
        const row =
          where === 'row'
            ? this.engines.flipBit(name, random, eligible)
            : this.engines.corruptBlock(name, random, eligible);
        if (row !== null) return { what: `${where} ${row.toString('hex')} of ${name}`, row };
      }
    }
    this.#diskFault = before;
    return null;
  }

  /** Cuts off, zeroes or deletes the end of the log, and says which. The node must be down. */
  loseLogEnd(random: SeededRandom): string {
    this.#diskFault = 'corrupt';
    const names = this.disk.list().sort();
    const name = names.at(-1)!;
    const bytes = this.disk.contents(name);
    const at = Math.max(0, bytes.findLastIndex((byte) => byte !== 0) - random.int(0, 4096));
    const how = random.pick(['cut', 'zeroed', ...(names.length > 1 ? ['deleted'] : [])]);
    if (how === 'deleted') this.disk.remove(name);
    else this.disk.put(name, how === 'cut' ? bytes.subarray(0, at) : bytes.fill(0, at));
    return how === 'deleted' ? `${name} is deleted` : `${name} is ${how} from byte ${at}`;
  }

  /** Replaces the disk with an empty one, which gives the node a new incarnation. The node must be down. */
  wipe(): void {
    if (this.up) throw new Error('cannot wipe the disk of a running node');
    this.#diskFault = 'wiped';
    this.#installDisk('second disk');
    this.#durable.push(new DurableLog());
    this.loseIdentity();
  }

  /** True if the node has lost or, after a drain, discarded a disk. Stays true after a replacement. */
  get wasWiped(): boolean {
    return this.#durable.length > 1;
  }

  /** Ends the exemptions of a wiped node. */
  markReplaced(): void {
    this.#diskFault = 'none';
  }

  /** Copies the log files, including unsynced data. */
  logFiles(): DiskCopy {
    return this.disk.copy();
  }

  copy(): NodeCopy {
    return { disk: this.disk.copy(), engines: this.engines.copy(), clusterId: this.clusterId };
  }

  /** Rolls the disk back to the copy. The node must be down. */
  rollBack(copy: NodeCopy): void {
    if (this.up) throw new Error('cannot roll back the disk of a running node');
    this.#diskFault = 'rolled_back';
    this.disk.restore(copy.disk);
    this.engines.restore(copy.engines);
    this.clusterId = copy.clusterId;
    // Data written after the copy no longer counts as durable (see disk-rollback.ts).
    this.#durable.pop();
    this.#durable.push(new DurableLog());
  }

  /** Returns the durable Raft state of each group. */
  persisted(): ReadonlyMap<GroupId, PersistedState> {
    return this.#durable.at(-1)!.persisted();
  }

  #newDisk(name: string): SimDisk {
    const { id, random, failed } = this.#options;
    const syncedAgain = (): void => failed(`${id} synced again after a failed sync`);
    const writing = (bytes: Uint8Array, offset: number, unsyncedFrom: number): void => {
      const violation = checkSyncedOffset(bytes, offset, unsyncedFrom);
      if (violation !== null) failed(`synced offset: on ${id} ${violation}`);
      this.onLogWrite?.(bytes, offset);
    };
    const powerCuts = random.fork('imagined power cuts');
    const watched = powerCuts.chance(CHECKED_NEW_LOGS);
    return new SimDisk({
      random: random.fork(name),
      name: id,
      syncedAgain,
      writing,
      syncing: () => {
        if (watched && this.disk.syncs < INITIAL_SYNCS) this.checkPowerCutOnCopy(powerCuts);
      },
      removed: () => this.#onSegmentRemoved(),
    });
  }

  /** Checks that everything still needed from a removed segment is durable elsewhere. */
  #onSegmentRemoved(): void {
    const { failed, random } = this.#options;
    if (this.unreliable) return;
    const missing = this.#durable.at(-1)!.missingIn(recoverAfterPowerCut(this.disk, random.fork('audit')));
    if (missing !== null) failed(`a power cut on ${this.id} would lose durable data: ${missing}`);
  }

  /** Returns null if an injected fault prevents the log from opening or kills the process. */
  #openLog(options: SimLogOptions): SimLog | null {
    this.#opening = true;
    try {
      return new SimLog(options);
    } catch (error) {
      if (error instanceof ProcessGone) return null;
      const transient = this.#fatalErrorPending || error instanceof LogFullError;
      if (!transient && this.#diskFault !== 'corrupt') throw error;
      this.#options.trace.add(this.id, `cannot open its log: ${(error as Error).message}`);
      if (this.#fatalErrorPending) this.disk.crash();
      this.#fatalErrorPending = false;
      // A full disk or failed sync is transient, so have the node restarted.
      if (transient) this.#options.ended(this);
      return null;
    } finally {
      this.#opening = false;
    }
  }

  /** Tolerates a startup error caused by an injected disk fault, and rethrows any other. */
  #onStartError(error: Error): void {
    const transient = error.message.includes(NO_SPACE);
    if (!this.unreliable && !transient) throw error;
    this.#options.trace.add(this.id, `failed to start: ${error.message}`);
    this.crash('kill');
    if (transient) this.#options.ended(this);
  }

  #exitOnFatalError(error: Error): void {
    if (!this.#fatalErrorPending && !this.unreliable) {
      this.#options.failed(`${this.id} hit a fatal error: ${error.stack}`);
      return;
    }
    // Unless power fails too, the next process sees the unsynced data in the page cache.
    const cached = this.#fatalErrorPending && this.#options.random.fork(`cached-${this.#starts}`).chance(0.7);
    this.#fatalErrorPending = false;
    this.#options.trace.add(this.id, `exits: ${error.message}`);
    this.crash(cached ? 'kill' : 'power-cut');
    this.#options.ended(this);
  }

  /** True if an injected fault explains this error log event. Any other error event fails the run. */
  #isExpectedError(text: string, fields: Readonly<Record<string, unknown>>): boolean {
    if (String(fields.error).includes(NO_SPACE)) return true;
    // Operations that were waiting for the failed sync log its error.
    if (this.#syncFails && JSON.stringify(fields).includes(IO_ERROR)) return true;
    if (this.#options.tornPages && /^digests .*differ/.test(`${fields['reason'] ?? text}`)) return true;
    // Crashes and partitions take majorities away.
    if (fields['event'] === 'majority_lost') return true;
    if (fields['event'] === 'plan_failed') return isShortPause(`${fields['reason']}`);
    if (/wrong_incarnation/.test(text)) return this.#options.anyWiped();
    // The requester checks the result (see final-verification.ts).
    if (text === 'verification finished') return true;
    // verification-results.ts checks these results.
    if (text.startsWith('scheduled verification found differences')) return true;
    // A removal on a full disk was interrupted. cluster-view.ts checks that it is repeated.
    if (/^replica is damaged and was not started: the state (is at index 0,|has reverted)/.test(text))
      if (this.#durable.at(-1)!.isRemovingOnFullDisk(fields['group'] as GroupId)) return true;
    switch (this.#diskFault) {
      case 'corrupt':
        return /damage|corrupt/.test(text);
      case 'rolled_back':
        // This is how a rollback is detected.
        return /^replica is damaged and (has stopped|was not started): .*the log lost entries$/.test(text);
      case 'wiped':
        return true;
      case 'none':
        return false;
    }
  }

  /** True if the node has no map from which to learn addresses, and all nodes in its configuration have moved. */
  get isStranded(): boolean {
    const { initialMembers } = this.#options;
    const isCurrent = ([id, address]: [string, string]): boolean =>
      id !== this.id && initialMembers.get(id) === address;
    return (
      this.#diskFault === 'wiped' && this.node?.maps.map === null && !this.#configuredPeers.entries().some(isCurrent)
    );
  }

  /** Kills an initial member and gives it a new address for its next start. */
  relocate(): void {
    const { initialMembers, trace } = this.#options;
    this.address = `${this.id}:${7102 + this.#addressChanges++}`;
    initialMembers.set(this.id, this.address);
    trace.add('nemesis', `${this.id} moves to ${this.address}`);
    this.crash('kill');
  }

  /** Restarts the node with different labels. */
  relabel(labels: SimNodeOptions['labels']): void {
    this.labels = labels;
    this.crash('kill');
    this.start();
  }

  /**
   * Stops the node gracefully: it transfers leaderships, completes requests and closes its files. Power may be cut
   * right afterwards, which must lose nothing.
   * @param repairMs how long it may first wait for the repair of groups whose majority depends on it
   */
  stop(ended: () => void, repairMs = 0): void {
    const { clock } = this;
    if (clock === null || this.node === null || this.#stopping === clock) return;
    this.#stopping = clock;
    const { failed, random, scheduler, trace } = this.#options;
    trace.add(this.id, 'stopping gracefully');
    this.onCrash(ended);
    const poll = (): void => {
      if (this.clock !== clock || this.#fatalErrorPending) return;
      // The time limit restarts when a paused process resumes.
      const leftMs = clock.paused ? STOP_LIMIT_MS : clock.awakeSinceMs + STOP_LIMIT_MS - scheduler.nowMs;
      if (leftMs >= 1) limit = scheduler.after(leftMs, poll);
      else failed(`${this.id} did not stop within ${STOP_LIMIT_MS} ms`);
    };
    let limit = scheduler.after(repairMs + STOP_LIMIT_MS, poll);
    const finish = (): void => {
      limit.cancel();
      if (this.clock === clock) this.crash(random.fork(`stop-${this.#starts}`).chance(0.5) ? 'kill' : 'power-cut');
    };
    clock.run(() => {
      closeAll(this, repairMs).then(finish, (error: Error) => {
        limit.cancel();
        if (this.clock === clock && !(error instanceof ProcessGone)) this.#exitOnFatalError(error);
      });
    });
  }

  /** Kills the process. A power cut also loses some or all unsynced data. */
  crash(kind: CrashKind): void {
    if (!this.up && !this.#opening) return;
    const { trace, changed, random } = this.#options;
    this.#fatalErrorPending = false;
    this.#crashPoint = null;
    this.#sleptMs = this.sleptMs;
    trace.add(this.id, `crashes (${kind})`);
    changed();
    this.kill(kind, random.fork(`crash-${this.#starts}`), kind === 'kill' ? 'process' : 'host');
  }
}

/** True if the plan failed because of a deliberately short pause budget. */
function isShortPause(reason: string): boolean {
  const pause = /cutover exceeded max_pause_ms \((\d+) ms\)/.exec(reason)?.[1];
  return pause !== undefined && Number(pause) <= SHORT_PAUSE_MS;
}
