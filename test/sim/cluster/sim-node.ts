/**
 * One simulated machine: its persistent state (log, engines, identity) and the process running on it. The process is a
 * production `ClusterNode` with simulated ports.
 */
import { ClusterNode, type NodeSetup } from '../../../src/kv/node/index.js';
import type { JournalSize } from '../../../src/kv/store/index.js';
import type { Clock, GroupId, PeerAddress, RaftSettings } from '../../../src/raft/index.js';
import { LogFullError } from '../../../src/raft/log/index.js';
import { SimClock, type SimScheduler } from '../../support/clock.js';
import { type DiskCopy, SimDisk } from '../../support/disk.js';
import { DurableLog, type PersistedState } from '../../support/durable-log.js';
import type { SimNetwork, SimTransport } from '../../support/network.js';
import { ProcessGone } from '../../support/process-gone.js';
import type { SimRandom } from '../../support/random.js';
import { type EnginesCopy, NO_SPACE, SimEngines } from '../../support/sim-engine.js';
import { recoverAfterPowerCut, SimLog, type SimLogOptions } from '../../support/sim-log.js';
import type { Trace } from '../common/trace.js';
import { SHORT_PAUSE_MS } from '../faults/nemesis.js';
import { BIRTH_SYNCS, powerCutFault, WATCHED_BIRTHS } from '../invariants/durability/survives-power-cuts.js';
import { syncedFault } from '../invariants/durability/synced-offset.js';
import { strangeDisk } from '../invariants/membership/peer-incarnation.js';

export interface SimNodeOptions {
  readonly id: string;
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly random: SimRandom;
  readonly trace: Trace;
  readonly bootstrap: Omit<NonNullable<NodeSetup['bootstrap']>, 'nodes'>;
  /** Current peer addresses of the initial members, by id. Read at each start. */
  readonly founders: Map<string, string>;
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

/** A node's initial peer address. */
export const addressOf = (id: string): string => `${id}:7101`;

interface Life {
  readonly clock: SimClock;
  readonly transport: SimTransport;
  readonly log: SimLog;
  readonly node: ClusterNode | null;
}

/** Shuts down in the same order as `startNode`. */
async function closeAll({ node, transport, log }: Life): Promise<void> {
  await node!.transferLeaderships();
  await node!.close();
  await transport.close();
  await log.close();
}

/** Where a mid-step crash happens. */
export interface Death {
  /** What to count: events, disk operations, or disk operations from the next segment creation or removal. */
  readonly amid: 'steps' | 'changes' | 'segments';
  /** How many of them complete before the crash. */
  readonly after: number;
  /** For events: see `Interruption` in test/support/clock.ts. */
  readonly continuations: number | null;
  readonly kind: 'kill' | 'power-cut';
  /** Called after the crash. Responsible for restarting the node. */
  readonly died: () => void;
}

export type Rot = 'log' | 'row' | 'block';
export interface Rotten {
  readonly what: string;
  /** Key of the corrupted row, or null if the log was corrupted. */
  readonly row: Buffer | null;
}

export type DiskHarm = 'none' | 'rotten' | 'wiped' | 'old';

/** A point-in-time copy of a node's disk. */
export interface NodeCopy {
  readonly disk: DiskCopy;
  readonly engines: EnginesCopy;
  readonly clusterId: string | null;
}

export class SimNode {
  readonly id: string;
  readonly #options: SimNodeOptions;
  #disk: SimDisk;
  /** One record per disk, current last. Wiped disks are kept because earlier commits relied on them. */
  readonly #durable = [new DurableLog()];
  #engines: SimEngines;
  /** `reclaim` calls on wiped disks. */
  readonly #reclaimedBefore: string[] = [];
  #incarnation: string;
  #clusterId: string | null = null;
  #knownPeers: ReadonlyMap<string, PeerAddress> = new Map();
  #life: Life | null = null;
  /** The process that is shutting down gracefully. */
  #stopping: Life | null = null;
  /** Time that earlier processes spent suspended. */
  #sleptMs = 0;
  #lives = 0;
  #relocations = 0;
  /** Overrides the initial labels. */
  #labels: SimNodeOptions['labels'] | null = null;
  readonly #crashListeners = new Set<() => void>();
  /** True if an injected I/O error is expected to terminate the process. */
  #doomed = false;
  /** True if an I/O error was injected into the current process. */
  #syncFails = false;
  #harm: DiskHarm = 'none';
  #death: Death | null = null;
  /** True while a starting process is opening its log. */
  #opening = false;

  /** The event loop utilization that the node reports. */
  readonly #busyShare: number;
  /** Probability that creating an engine fails for lack of space. */
  engineFailures = 0;
  /** Called before each write to the log. */
  logTap: ((bytes: Uint8Array, offset: number) => void) | null = null;

  constructor(options: SimNodeOptions) {
    this.id = options.id;
    this.#options = options;
    this.#incarnation = `i-${options.id}`;
    this.#disk = this.#newDisk('disk');
    this.#engines = this.#newEngines();
    const busy = options.random.fork('busy');
    this.#busyShare = busy.chance(0.7) ? 0 : busy.between(0.3, 0.9);
  }

  #newEngines(): SimEngines {
    const { random } = this.#options;
    const delays = random.fork('engine');
    // Slow reads on some nodes let other events interleave with scans.
    const reads = random.fork('slow reads');
    const slow = reads.chance(0.15);
    const now: Clock = {
      monotonicMs: () => this.#life!.clock.monotonicMs(),
      wallMs: () => this.#life!.clock.wallMs(),
      after: (delayMs, run) => this.#life!.clock.after(delayMs, run),
      soon: (run) => this.#life!.clock.soon(run),
    };
    const refusals = random.fork('engines refused');
    return new SimEngines({
      clock: now,
      failsToCreate: () => refusals.chance(this.engineFailures),
      delayMs: (operation) => (slow && operation === 'read' ? reads.between(0.02, 30) : delays.between(0.02, 0.4)),
    });
  }

  /** True if the node has ever been started. */
  get started(): boolean {
    return this.#lives > 0;
  }

  /** The initial members to join through, or null if this node is one of them. */
  get joins(): readonly string[] | null {
    return this.#options.joins;
  }

  get raft(): RaftSettings {
    return this.#options.raft;
  }

  get founder(): boolean {
    return this.joins === null;
  }

  get up(): boolean {
    return this.#life !== null;
  }

  /** null while it is down or starting. */
  get node(): ClusterNode | null {
    return this.#life?.node ?? null;
  }

  get clock(): SimClock | null {
    return this.#life?.clock ?? null;
  }

  /** True if the entry is durable on this node, or was before its disk was lost. */
  holds(group: GroupId, index: number, term: number): boolean {
    return this.#durable.some((durable) => durable.holds(group, index, term));
  }

  /** True if the node has persisted, on any of its disks, that the entry is committed. */
  knows(group: GroupId, index: number): boolean {
    return this.#durable.some((durable) => durable.hasCommitted(group, index));
  }

  /** Names of all engines on disk, open or not. */
  get engines(): readonly string[] {
    return this.#engines.names();
  }

  /** Counts `reclaim` calls for the group, on any of the node's disks. */
  reclaims(group: GroupId): number {
    const told = [...this.#reclaimedBefore, ...this.#engines.reclaimed];
    return told.filter((name) => name.startsWith(`g${group}-`)).length;
  }

  /** True if the log is out of space. */
  get full(): boolean {
    return this.#life?.log.full === true;
  }

  get paused(): boolean {
    return this.#life?.clock.paused === true;
  }

  /** Total time spent suspended, which the node's own measurements miss. */
  get sleptMs(): number {
    return this.#sleptMs + (this.#life?.clock.sleptSoFarMs ?? 0);
  }

  /** Calls `run` once when the current process ends. Returns an unsubscribe function. */
  onCrash(run: () => void): () => void {
    this.#crashListeners.add(run);
    return () => this.#crashListeners.delete(run);
  }

  /**
   * Starts the process in the background unless it is running. An unexpected startup error fails the run. `settings`
   * apply to this process only.
   */
  start(settings: Partial<RaftSettings> = {}): void {
    this.#start(settings).catch((error: Error) => this.#options.failed(`${this.id} failed to start: ${error.stack}`));
  }

  async #start(settings: Partial<RaftSettings>): Promise<void> {
    const { id, scheduler, network, random, trace, raft, journal, clockRate } = this.#options;
    const { bootstrap, founders, joins } = this.#options;
    const address = founders.get(id) ?? addressOf(id);
    if (this.#life !== null) return;
    const number = ++this.#lives;
    this.#syncFails = false;
    const stream = random.fork(`life-${number}`);
    const clock = new SimClock(scheduler, { rate: clockRate });
    this.#arm(clock);
    trace.add(id, 'starts');
    const log = this.#openLog({
      disk: this.#disk,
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
    network.restart(id);
    const transport = network.open({
      self: id,
      address,
      incarnation: this.#incarnation,
      clusterId: () => this.#clusterId,
      admit: (peer) => this.#life?.node?.admit(peer.node) ?? null,
      clock,
    });
    transport.onPeer((peer, event) => {
      const wrong = strangeDisk(this.#knownPeers, peer, event);
      if (wrong !== null) this.#options.failed(`peer incarnation: ${id} ${wrong}`);
    });
    const life: { -readonly [K in keyof Life]: Life[K] } = { clock, transport, log, node: null };
    this.#life = life;
    const alive = (): boolean => this.#life === life;
    const fatal = (error: Error): void => {
      if (alive()) this.#endItself(error);
    };
    log.onFailure(fatal);
    const labels = this.#labels ?? this.#options.labels;
    const setup: NodeSetup = {
      self: { id, http: `${id}:80`, peer: address, labels, incarnation: this.#incarnation },
      clusterId: this.#clusterId,
      bootstrap: joins === null ? { ...bootstrap, nodes: new Map(founders) } : null,
      join: joins?.map((founder) => founders.get(founder)!) ?? [],
      knownPeers: this.#knownPeers,
      raft: { ...raft, ...settings },
      maxOperations: 10_000,
      inflightBytes: 64 * 1024 * 1024,
      journal,
    };
    const started = ClusterNode.start(
      setup,
      {
        clock,
        random: stream.fork('node'),
        log,
        transport,
        engines: this.#engines.forCurrentProcess(),
        busyMs: () => this.#busyShare * clock.monotonicMs(),
        nearlyFull: () => this.#disk.nearlyFull,
      },
      {
        event: (level, text, fields) => {
          if (!alive()) return;
          this.#options.changed();
          // Stacks contain local paths, and a trace must be identical on every machine.
          const { stack: _, ...told } = fields;
          trace.add(id, `${level} ${text} ${JSON.stringify(told)}`);
          if (level === 'error' && !this.#excused(text, fields))
            this.#options.failed(`${id}: ${text} ${JSON.stringify(fields)}`);
        },
        fatal,
        saveClusterId: (clusterId) => {
          if (alive()) this.#clusterId = clusterId;
        },
        savePeers: (peers) => {
          this.#knownPeers = peers;
        },
      },
    );
    const node = await started.catch((error: Error) => (alive() ? this.#refusedToStart(error) : null));
    if (!alive() || node === null) return;
    life.node = node;
    this.#options.changed();
  }

  /** Schedules a mid-step crash of the current or next process. null cancels it. */
  dieAmid(death: Death | null): void {
    this.#death = death;
    const die = (): void => this.#dieNow(death!);
    if (death === null || death.amid === 'steps') this.#disk.interrupt(null);
    else this.#disk.interrupt({ after: death.after, fromNextFile: death.amid === 'segments', die });
    if (this.#life !== null) this.#arm(this.#life.clock);
  }

  #arm(clock: SimClock): void {
    const death = this.#death;
    if (death?.amid !== 'steps') clock.interrupt(null);
    else clock.interrupt({ ...death, die: () => this.#dieNow(death) });
  }

  #dieNow(death: Death): void {
    const { amid, continuations, kind } = death;
    const where = continuations === null ? 'before the event' : `after ${continuations} continuations`;
    this.#options.trace.add(this.id, `mid-step crash (${amid}${amid === 'steps' ? `, ${where}` : ''})`);
    this.#options.dying();
    this.crash(kind);
    death.died();
  }

  /** Permanent damage to the disk. A damaged node is not required to serve again. */
  get harm(): DiskHarm {
    return this.#harm;
  }

  /**
   * True if the disk is corrupt or wiped, so the node may exit or fail to start. A rolled-back disk is consistent and
   * has no such excuse.
   */
  get unreliable(): boolean {
    return this.#harm === 'rotten' || this.#harm === 'wiped';
  }

  /** True if an injected I/O error will terminate the process at some later write, possibly after the fault phase. */
  get doomed(): boolean {
    return this.#doomed;
  }

  /** Fails the next sync. The process must exit. */
  failSync(): void {
    if (this.#life === null) return;
    this.#doomed = true;
    this.#syncFails = true;
    this.#disk.failNextSync(Object.assign(new Error(IO_ERROR), { code: 'EIO' }));
  }

  /** Fails all writes to one engine. The process must exit and then recover from its log. */
  failEngine(random: SimRandom): void {
    const open = this.#engines.openNames();
    if (this.#life === null || open.length === 0) return;
    const name = random.pick(open);
    this.#doomed = true;
    this.#syncFails = true;
    this.#options.trace.add('nemesis', `writes of engine ${name} on ${this.id} fail`);
    this.#engines.failWrites(name, new Error(IO_ERROR));
  }

  /** Limits the log to `freeBytes` more bytes. If `nearlyFull` is set, the free-space check reports it. */
  limitDisk(freeBytes: number, told = false): void {
    this.#disk.nearlyFull = told;
    this.#disk.limitTo(this.#disk.usedBytes() + freeBytes);
  }

  /** Sets the sync latency of the current process. null restores the default. */
  setSyncLatency(maxMs: number | null, minMs?: number): void {
    const mostMs = maxMs ?? this.#options.syncMs;
    this.#life?.log.setSyncLatency(minMs ?? mostMs / 4, mostMs);
  }

  slowLogDown(pauseMs: number): void {
    if (this.#life !== null) this.#life.log.stepDelayMs = pauseMs;
  }

  /** Simulates a power cut on a copy of the log, and fails the run if the copy does not recover. */
  imaginePowerCut(random: SimRandom): void {
    const wrong = this.unreliable ? null : powerCutFault(this.#disk, this.#durable.at(-1)!, random);
    if (wrong !== null) this.#options.failed(`after a power cut the log of ${this.id} ${wrong}`);
  }

  /**
   * Flips a bit in the log or in an eligible row, or makes a block of rows unreadable. Returns null if there was
   * nothing to corrupt.
   */
  rot(random: SimRandom, where: Rot, eligible: (row: Buffer) => boolean = () => true): Rotten | null {
    const before = this.#harm;
    this.#harm = 'rotten';
    if (where === 'log') {
      const flipped = this.#disk.flipSomewhere();
      if (flipped !== null) return { what: `${flipped.name} at ${flipped.byte}`, row: null };
    } else {
      for (const name of random.shuffle(this.#engines.names())) {
        const row =
          where === 'row'
            ? this.#engines.flipBit(name, random, eligible)
            : this.#engines.corruptBlock(name, random, eligible);
        if (row !== null) return { what: `${where} ${row.toString('hex')} of ${name}`, row };
      }
    }
    this.#harm = before;
    return null;
  }

  /** Replaces the disk with an empty one, which gives the node a new incarnation. The node must be down. */
  wipe(): void {
    if (this.#life !== null) throw new Error('cannot wipe the disk of a running node');
    this.#harm = 'wiped';
    this.#disk = this.#newDisk('second disk');
    this.#durable.push(new DurableLog());
    this.#reclaimedBefore.push(...this.#engines.reclaimed);
    this.#engines = this.#newEngines();
    this.#incarnation = `${this.#incarnation}-2`;
    this.#clusterId = null;
    this.#knownPeers = new Map();
  }

  /** Copies the log files, including unsynced data. */
  logFiles(): DiskCopy {
    return this.#disk.copy();
  }

  copy(): NodeCopy {
    return { disk: this.#disk.copy(), engines: this.#engines.copy(), clusterId: this.#clusterId };
  }

  /** Rolls the disk back to the copy. The node must be down. */
  putBack(copy: NodeCopy): void {
    if (this.#life !== null) throw new Error('cannot roll back the disk of a running node');
    this.#harm = 'old';
    this.#disk.restore(copy.disk);
    this.#engines.restore(copy.engines);
    this.#clusterId = copy.clusterId;
    // Data written after the copy no longer counts as durable (see disk-rollback.ts).
    this.#durable.pop();
    this.#durable.push(new DurableLog());
  }

  /** Returns the durable Raft state of each group. */
  promised(): ReadonlyMap<GroupId, PersistedState> {
    return this.#durable.at(-1)!.persisted();
  }

  #newDisk(name: string): SimDisk {
    const { id, random, failed } = this.#options;
    const syncedAgain = (): void => failed(`${id} synced again after a failed sync`);
    const writing = (bytes: Uint8Array, offset: number, unsyncedFrom: number): void => {
      const wrong = syncedFault(bytes, offset, unsyncedFrom);
      if (wrong !== null) failed(`synced offset: on ${id} ${wrong}`);
      this.logTap?.(bytes, offset);
    };
    const luck = random.fork('imagined power cuts');
    const watched = luck.chance(WATCHED_BIRTHS);
    return new SimDisk({
      random: random.fork(name),
      name: id,
      syncedAgain,
      writing,
      syncing: () => {
        if (watched && this.#disk.syncs < BIRTH_SYNCS) this.imaginePowerCut(luck);
      },
      removed: () => this.#segmentGone(),
    });
  }

  /** Checks that everything still needed from a removed segment is durable elsewhere. */
  #segmentGone(): void {
    const { failed, random } = this.#options;
    if (this.unreliable) return;
    const missing = this.#durable.at(-1)!.missingIn(recoverAfterPowerCut(this.#disk, random.fork('audit')));
    if (missing !== null) failed(`a power cut on ${this.id} would lose durable data: ${missing}`);
  }

  /** Returns null if an injected fault prevents the log from opening or kills the process. */
  #openLog(options: SimLogOptions): SimLog | null {
    this.#opening = true;
    try {
      return new SimLog(options);
    } catch (error) {
      if (error instanceof ProcessGone) return null;
      const passing = this.#doomed || error instanceof LogFullError;
      if (!passing && this.#harm !== 'rotten') throw error;
      this.#options.trace.add(this.id, `cannot open its log: ${(error as Error).message}`);
      if (this.#doomed) this.#disk.crash();
      this.#doomed = false;
      // A full disk or failed sync is transient, so have the node restarted.
      if (passing) this.#options.ended(this);
      return null;
    } finally {
      this.#opening = false;
    }
  }

  /** Tolerates a startup error caused by an injected disk fault, and rethrows any other. */
  #refusedToStart(error: Error): null {
    const passing = error.message.includes(NO_SPACE);
    if (!this.unreliable && !passing) throw error;
    this.#options.trace.add(this.id, `failed to start: ${error.message}`);
    this.crash('kill');
    if (passing) this.#options.ended(this);
    return null;
  }

  #endItself(error: Error): void {
    if (!this.#doomed && !this.unreliable) {
      this.#options.failed(`${this.id} hit a fatal error: ${error.stack}`);
      return;
    }
    // Unless power fails too, the next process sees the unsynced data in the page cache.
    const cached = this.#doomed && this.#options.random.fork(`cached-${this.#lives}`).chance(0.7);
    this.#doomed = false;
    this.#options.trace.add(this.id, `exits: ${error.message}`);
    this.crash(cached ? 'kill' : 'power-cut');
    this.#options.ended(this);
  }

  /** True if an injected fault explains this error log event. Any other error event fails the run. */
  #excused(text: string, fields: Readonly<Record<string, unknown>>): boolean {
    if (String(fields.error).includes(NO_SPACE)) return true;
    // Operations that were waiting for the failed sync log its error.
    if (this.#syncFails && JSON.stringify(fields).includes(IO_ERROR)) return true;
    if (this.#options.tornPages && /^digests .*differ/.test(`${fields['reason'] ?? text}`)) return true;
    if (text === 'plan failed') return isShortPause(`${fields['reason']}`);
    if (/wrong_incarnation/.test(text)) return this.#options.anyWiped();
    // The requester checks the result (see final-verification.ts).
    if (text === 'a verification has ended') return true;
    // Peers reject a removed node.
    if (/not_admitted: .* has left/.test(text)) return true;
    // A removal on a full disk was interrupted. cluster-view.ts checks that it is repeated.
    if (/^replica is damaged and was not started: the state is at index 0,/.test(text))
      if (this.#durable.at(-1)!.isRemovingOnFullDisk(fields['group'] as GroupId)) return true;
    switch (this.#harm) {
      case 'rotten':
        return /damage|corrupt/.test(text);
      case 'old':
        // This is how a rollback is detected.
        return /^replica is damaged and has stopped: .*the log lost entries$/.test(text);
      case 'wiped':
        return true;
      case 'none':
        return false;
    }
  }

  /** Kills an initial member and gives it a new address for its next start. */
  relocate(): void {
    const { founders, trace } = this.#options;
    const address = `${this.id}:${7102 + this.#relocations++}`;
    founders.set(this.id, address);
    trace.add('nemesis', `${this.id} moves to ${address}`);
    this.crash('kill');
  }

  /** Restarts the node with different labels. */
  relabel(labels: SimNodeOptions['labels']): void {
    this.#labels = labels;
    this.crash('kill');
    this.start();
  }

  /**
   * Stops the node gracefully: it transfers leaderships, completes requests and closes its files. Power may be cut
   * right afterwards, which must lose nothing.
   */
  stop(ended: () => void): void {
    const life = this.#life;
    if (life === null || life.node === null || this.#stopping === life) return;
    this.#stopping = life;
    const { failed, random, scheduler, trace } = this.#options;
    trace.add(this.id, 'stopping gracefully');
    this.onCrash(ended);
    const look = (): void => {
      if (this.#life !== life || this.#doomed) return;
      // The time limit restarts when a paused process resumes.
      const leftMs = life.clock.paused ? STOP_LIMIT_MS : life.clock.awakeSinceMs + STOP_LIMIT_MS - scheduler.nowMs;
      if (leftMs >= 1) limit = scheduler.after(leftMs, look);
      else failed(`${this.id} did not stop within ${STOP_LIMIT_MS} ms`);
    };
    let limit = scheduler.after(STOP_LIMIT_MS, look);
    const over = (): void => {
      limit.cancel();
      if (this.#life === life) this.crash(random.fork(`stop-${this.#lives}`).chance(0.5) ? 'kill' : 'power-cut');
    };
    life.clock.run(() => {
      closeAll(life).then(over, (error: Error) => {
        limit.cancel();
        if (this.#life === life && !(error instanceof ProcessGone)) this.#endItself(error);
      });
    });
  }

  /** Kills the process. A power cut also loses some or all unsynced data. */
  crash(kind: 'kill' | 'power-cut'): void {
    const life = this.#life;
    if (life === null && !this.#opening) return;
    this.#doomed = false;
    this.#death = null;
    this.#options.trace.add(this.id, `crashes (${kind})`);
    this.#life = null;
    this.#sleptMs += life?.clock.sleptSoFarMs ?? 0;
    this.#options.changed();
    life?.clock.stop();
    this.#options.network.crash(this.id, kind === 'kill' ? 'process' : 'host');
    const chance = this.#options.random.fork(`crash-${this.#lives}`);
    if (kind === 'kill') this.#disk.kill();
    else this.#disk.crash();
    this.#engines.crash(chance, kind);
    const listeners = [...this.#crashListeners];
    this.#crashListeners.clear();
    for (const run of listeners) run();
  }
}

/** True if the plan failed because of a deliberately short pause budget. */
function isShortPause(reason: string): boolean {
  const pause = /cutover exceeded max_pause_ms \((\d+) ms\)/.exec(reason)?.[1];
  return pause !== undefined && Number(pause) <= SHORT_PAUSE_MS;
}
