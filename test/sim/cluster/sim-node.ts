/**
 * One simulated machine: what survives a crash (disk, state files, identity) and the process that runs on it, life after
 * life. The process is the production `ClusterNode`; only its ports are simulated.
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
  /** Where all founders listen for other nodes, by id, as it is now: who starts has it in its configuration. */
  readonly founders: Map<string, string>;
  /** Those of the founders whom it is told of as the cluster that it is to join; null: it is one of them. */
  readonly joins: readonly string[] | null;
  readonly raft: RaftSettings;
  readonly journal: JournalSize;
  /** How much faster than true time its clock runs. */
  readonly clockRate: number;
  readonly labels: Readonly<Record<string, string>>;
  /** Of each sync of its log, at most. */
  readonly syncMs: number;
  readonly failed: (what: string) => void;
  /** A process or a replica may have come or gone. */
  readonly changed: () => void;
  /** The process ends amid a step, whose answers others may have: the last moment to look at it. */
  readonly dying: () => void;
  /** Records are lost between shards: digests must differ then, and nothing worse may come of it. */
  readonly tornPages: boolean;
  /** Some node has come back with another disk: its peers say so. */
  readonly anyWiped: () => boolean;
  /** The process has ended itself, as it must when a sync fails (F33). */
  readonly ended: (node: SimNode) => void;
}

/** It waits for heirs twice, and for disks that may stall for seconds. */
const STOP_LIMIT_MS = 30_000;
const IO_ERROR = 'EIO: i/o error, fdatasync';

/** Where a node listens for other nodes at first. */
export const addressOf = (id: string): string => `${id}:7101`;

interface Life {
  readonly clock: SimClock;
  readonly transport: SimTransport;
  readonly log: SimLog;
  readonly node: ClusterNode | null;
}

/** In the order of start-node.ts. */
async function closeAll({ node, transport, log }: Life): Promise<void> {
  await node!.transferLeaderships();
  await node!.close();
  await transport.close();
  await log.close();
}

/** Where a process is to die: amid a step, not between two. */
export interface Death {
  /** Of what it does, or of the changes that it asks its disk for, from now on or from when a segment comes or goes. */
  readonly amid: 'steps' | 'changes' | 'segments';
  /** How many of them it still gets done. */
  readonly after: number;
  /** Of a step: how many continuations of it still run; null: not even the step (clock.ts). */
  readonly continuations: number | null;
  readonly kind: 'kill' | 'power-cut';
  /** Whoever has asked for it starts the process again. */
  readonly died: () => void;
}

/** What the disk did that the product may, and must, notice. */
export type Rot = 'log' | 'row' | 'block';
export interface Rotten {
  readonly what: string;
  /** The key of the row that was hit; null: it was the log. */
  readonly row: Buffer | null;
}

export type DiskHarm = 'none' | 'rotten' | 'wiped' | 'old';

/** All of a node's disk, as it was in one moment. */
export interface NodeCopy {
  readonly disk: DiskCopy;
  readonly engines: EnginesCopy;
  readonly clusterId: string | null;
}

export class SimNode {
  readonly id: string;
  readonly #options: SimNodeOptions;
  #disk: SimDisk;
  /** Of its disks, the present one last: what a lost one held was rightly counted on. */
  readonly #durable = [new DurableLog()];
  #engines: SimEngines;
  /** Engines of lost disks that were told to give space back, each time. */
  readonly #reclaimedBefore: string[] = [];
  #incarnation: string;
  #clusterId: string | null = null;
  #knownPeers: ReadonlyMap<string, PeerAddress> = new Map();
  #life: Life | null = null;
  /** The life that is coming to its end by itself. */
  #stopping: Life | null = null;
  /** In the lives before this one. */
  #sleptMs = 0;
  #lives = 0;
  #relocations = 0;
  /** null: those that it began with. */
  #labels: SimNodeOptions['labels'] | null = null;
  readonly #crashListeners = new Set<() => void>();
  /** The next failure to go on is what was asked for. */
  #doomed = false;
  /** In this life a sync, or what an engine writes, fails or has failed. */
  #syncFails = false;
  #harm: DiskHarm = 'none';
  #death: Death | null = null;
  /** There is a process, although it is nothing yet but a log that opens. */
  #opening = false;

  /** Of its time it is at work by its own account. */
  readonly #busyShare: number;
  /** How likely it is that there is no room for an engine that is to be made. */
  engineFailures = 0;
  /** Is shown what is about to be written to its log. */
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
    // On some nodes whoever reads waits for the disk, and much happens between two rows.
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

  /** Its process has run, now or before. */
  get started(): boolean {
    return this.#lives > 0;
  }

  /** The founders whom it is told of as the cluster that it is to join; null: it is one of them. */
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

  /** Whether its disk holds, or held until it was lost, this entry for certain. */
  holds(group: GroupId, index: number, term: number): boolean {
    return this.#durable.some((durable) => durable.holds(group, index, term));
  }

  /** Whether its disk says, or said until it was lost, that this entry was committed. */
  knows(group: GroupId, index: number): boolean {
    return this.#durable.some((durable) => durable.hasCommitted(group, index));
  }

  /** What its disk holds of states, in use or not. */
  get engines(): readonly string[] {
    return this.#engines.names();
  }

  /** How often it has told engines of this group to give space back, on whatever disk. */
  reclaims(group: GroupId): number {
    const told = [...this.#reclaimedBefore, ...this.#engines.reclaimed];
    return told.filter((name) => name.startsWith(`g${group}-`)).length;
  }

  /** Its log has had no room for what it was to write. */
  get full(): boolean {
    return this.#life?.log.full === true;
  }

  get paused(): boolean {
    return this.#life?.clock.paused === true;
  }

  /** For how long its machine has slept: as much is missing in what it has measured. */
  get sleptMs(): number {
    return this.#sleptMs + (this.#life?.clock.sleptSoFarMs ?? 0);
  }

  /** Runs once, when the present life ends. The answer cancels it. */
  onCrash(run: () => void): () => void {
    this.#crashListeners.add(run);
    return () => this.#crashListeners.delete(run);
  }

  /** Returns before the process serves. Nothing happens where one runs; the run fails where it does not come up. `settings`: of this life only. */
  start(settings: Partial<RaftSettings> = {}): void {
    this.#start(settings).catch((error: Error) => this.#options.failed(`${this.id} does not start: ${error.stack}`));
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
        if (!this.unreliable) this.#options.failed(`${id} has lost what was durable: ${what}`);
      },
      clock,
      random: stream.fork('log'),
      // In many small steps, between which groups write, forget and go.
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
      if (wrong !== null) this.#options.failed(`disks are known: ${id} ${wrong}`);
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
          // A stack names the checkout: the trace of a seed is the same in all of them.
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

  /** The process that runs, or the next one that is started, dies amid what it does. null: it lives on. */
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
    const where = continuations === null ? 'before one' : `${continuations} continuations into one`;
    this.#options.trace.add(this.id, `dies amid its ${amid}${amid === 'steps' ? `, ${where}` : ''}`);
    this.#options.dying();
    this.crash(kind);
    death.died();
  }

  // ------------------------------------------------------------------------------------------------ what the disk does

  /** What the disk did for good: such a node need not serve again. */
  get harm(): DiskHarm {
    return this.#harm;
  }

  /**
   * Its disk does not hold what was written to it: such a node may end, or never start again. One with an old copy of its disk
   * has no such excuse: the copy is whole, and from then on as good a disk as any.
   */
  get unreliable(): boolean {
    return this.#harm === 'rotten' || this.#harm === 'wiped';
  }

  /** It will end as soon as it writes what cannot be written, which may be never, or long after all else has got calm. */
  get doomed(): boolean {
    return this.#doomed;
  }

  /** The next sync fails, and the process must end (F33). */
  failSync(): void {
    if (this.#life === null) return;
    this.#doomed = true;
    this.#syncFails = true;
    this.#disk.failNextSync(Object.assign(new Error(IO_ERROR), { code: 'EIO' }));
  }

  /** An engine can't write any more: the process must end, and finds all that it needs in its log (F32). */
  failEngine(random: SimRandom): void {
    const open = this.#engines.openNames();
    if (this.#life === null || open.length === 0) return;
    const name = random.pick(open);
    this.#doomed = true;
    this.#syncFails = true;
    this.#options.trace.add('nemesis', `writes of engine ${name} on ${this.id} fail`);
    this.#engines.failWrites(name, new Error(IO_ERROR));
  }

  /** Room for `free_bytes` more in the log, or for any (F36). `told`: the file system says so before. */
  limitDisk(freeBytes: number, told = false): void {
    this.#disk.nearlyFull = told;
    this.#disk.limitTo(this.#disk.usedBytes() + freeBytes);
  }

  /** From now on each sync takes this long, at most (F37). */
  setSyncLatency(maxMs: number | null, minMs?: number): void {
    const mostMs = maxMs ?? this.#options.syncMs;
    this.#life?.log.setSyncLatency(minMs ?? mostMs / 4, mostMs);
  }

  /** From now on its log takes this long from one step to the next. */
  slowLogDown(pauseMs: number): void {
    if (this.#life !== null) this.#life.log.stepDelayMs = pauseMs;
  }

  /** The run fails where a power cut, with this luck, would do its log any harm now. Nothing else comes of it. */
  imaginePowerCut(random: SimRandom): void {
    const wrong = this.unreliable ? null : powerCutFault(this.#disk, this.#durable.at(-1)!, random);
    if (wrong !== null) this.#options.failed(`after a power cut the log of ${this.id} ${wrong}`);
  }

  /**
   * Bits flip at rest: in the log of a process that is down, in rows also under one that runs (F34, F38). Of a block nothing can be read
   * any more. `eligible` says which rows may be hit.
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

  /** Another disk, empty, and so another incarnation (F25). Only while it is down. */
  wipe(): void {
    if (this.#life !== null) throw new Error('a disk is wiped under a process that runs');
    this.#harm = 'wiped';
    this.#disk = this.#newDisk('second disk');
    this.#durable.push(new DurableLog());
    this.#reclaimedBefore.push(...this.#engines.reclaimed);
    this.#engines = this.#newEngines();
    this.#incarnation = `${this.#incarnation}-2`;
    this.#clusterId = null;
    this.#knownPeers = new Map();
  }

  /** Its log as it is written, synced or not. */
  logFiles(): DiskCopy {
    return this.#disk.copy();
  }

  copy(): NodeCopy {
    return { disk: this.#disk.copy(), engines: this.#engines.copy(), clusterId: this.#clusterId };
  }

  /** Its disk as it once was (F26). Only while it is down. */
  putBack(copy: NodeCopy): void {
    if (this.#life !== null) throw new Error('a disk is exchanged under a process that runs');
    this.#harm = 'old';
    this.#disk.restore(copy.disk);
    this.#engines.restore(copy.engines);
    this.#clusterId = copy.clusterId;
    // Nothing that only the later disk held may be counted on any more (old-copy.ts).
    this.#durable.pop();
    this.#durable.push(new DurableLog());
  }

  /** What others may count on, of each group. */
  promised(): ReadonlyMap<GroupId, PersistedState> {
    return this.#durable.at(-1)!.persisted();
  }

  #newDisk(name: string): SimDisk {
    const { id, random, failed } = this.#options;
    const syncedAgain = (): void => failed(`${id} has synced again after a sync that failed (F33)`);
    const writing = (bytes: Uint8Array, offset: number, unsyncedFrom: number): void => {
      const wrong = syncedFault(bytes, offset, unsyncedFrom);
      if (wrong !== null) failed(`synced as said: on ${id} ${wrong}`);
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

  /** A segment has gone: what it held is nobody's any more, or lies elsewhere, durably (F32). */
  #segmentGone(): void {
    const { failed, random } = this.#options;
    if (this.unreliable) return;
    const missing = this.#durable.at(-1)!.missingIn(recoverAfterPowerCut(this.#disk, random.fork('audit')));
    if (missing !== null) failed(`${this.id} would have lost by a power cut what is durable: ${missing}`);
  }

  /** null: the log can't be read, and its disk is to blame; or the process has died over it. */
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
      // There will be space again; and the next sync does not fail.
      if (passing) this.#options.ended(this);
      return null;
    } finally {
      this.#opening = false;
    }
  }

  /** A process whose disk is to blame may refuse to start, for good. */
  #refusedToStart(error: Error): null {
    const passing = error.message.includes(NO_SPACE);
    if (!this.unreliable && !passing) throw error;
    this.#options.trace.add(this.id, `refuses to start: ${error.message}`);
    this.crash('kill');
    if (passing) this.#options.ended(this);
    return null;
  }

  #endItself(error: Error): void {
    if (!this.#doomed && !this.unreliable) {
      this.#options.failed(`${this.id} cannot go on: ${error.stack}`);
      return;
    }
    // Whoever starts it again finds in the page cache what the sync has not written, unless the power went, too.
    const cached = this.#doomed && this.#options.random.fork(`cached-${this.#lives}`).chance(0.7);
    this.#doomed = false;
    this.#options.trace.add(this.id, `ends itself: ${error.message}`);
    this.crash(cached ? 'kill' : 'power-cut');
    this.#options.ended(this);
  }

  /** An error that the log of a node may show because of what was done to its disk, or was asked of it. */
  #excused(text: string, fields: Readonly<Record<string, unknown>>): boolean {
    if (String(fields.error).includes(NO_SPACE)) return true;
    // Whoever waited for the log when its sync failed says so, before the process ends or as it does.
    if (this.#syncFails && JSON.stringify(fields).includes(IO_ERROR)) return true;
    if (this.#options.tornPages && /^digests .*differ/.test(`${fields['reason'] ?? text}`)) return true;
    if (text === 'a plan fails') return isShortPause(`${fields['reason']}`);
    if (/wrong_incarnation/.test(text)) return this.#options.anyWiped();
    // Whether what it has found may be is judged by who has asked (final-verification.ts).
    if (text === 'a verification has ended') return true;
    // One that has left is told so.
    if (/not_admitted: .* has left/.test(text)) return true;
    // It has to be removed again (cluster-view.ts).
    if (/^replica is damaged and was not started: the state is at index 0,/.test(text))
      if (this.#durable.at(-1)!.isRemovingOnFullDisk(fields['group'] as GroupId)) return true;
    switch (this.#harm) {
      case 'rotten':
        return /damage|corrupt/.test(text);
      case 'old':
        // That is how it is found out; anything else would be news.
        return /^replica is damaged and has stopped: .*the log lost entries$/.test(text);
      case 'wiped':
        return true;
      case 'none':
        return false;
    }
  }

  /** A founder that has another address from its next start on. */
  relocate(): void {
    const { founders, trace } = this.#options;
    const address = `${this.id}:${7102 + this.#relocations++}`;
    founders.set(this.id, address);
    trace.add('nemesis', `${this.id} moves to ${address}`);
    this.crash('kill');
  }

  /** It is started again, and says that it stands elsewhere. */
  relabel(labels: SimNodeOptions['labels']): void {
    this.#labels = labels;
    this.crash('kill');
    this.start();
  }

  /**
   * It is asked to stop, as nodes are whenever they get another version: it hands its leaderships over, answers whoever waits and closes what
   * it has open. Then its power may go, too: nothing that it has closed needs to be synced any more.
   */
  stop(ended: () => void): void {
    const life = this.#life;
    if (life === null || life.node === null || this.#stopping === life) return;
    this.#stopping = life;
    const { failed, random, scheduler, trace } = this.#options;
    trace.add(this.id, 'stops, as asked');
    this.onCrash(ended);
    const look = (): void => {
      if (this.#life !== life || this.#doomed) return;
      // A process that was paused has all of its time from when it goes on.
      const leftMs = life.clock.paused ? STOP_LIMIT_MS : life.clock.awakeSinceMs + STOP_LIMIT_MS - scheduler.nowMs;
      if (leftMs >= 1) limit = scheduler.after(leftMs, look);
      else failed(`${this.id} was asked to stop, and has not within ${STOP_LIMIT_MS} ms`);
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

  /** kill -9, or the power goes: what was not synced is lost in part or in whole. */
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

/** As in "… were never installed within the pause of 40 ms (max_pause_ms)". */
function isShortPause(reason: string): boolean {
  const pause = /within the pause of (\d+) ms/.exec(reason)?.[1];
  return pause !== undefined && Number(pause) <= SHORT_PAUSE_MS;
}
