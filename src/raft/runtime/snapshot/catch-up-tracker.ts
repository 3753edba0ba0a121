/**
 * Decides which compacted entries a leader retains on disk for followers that are behind.
 *
 * Writes continue while a follower receives a snapshot or a backlog. If the entries after its position were discarded
 * meanwhile, it would need one snapshot after another. They are retained until it has caught up, has stopped, or is so
 * far behind that a new snapshot is cheaper. Writers are never slowed: the group has a majority without this follower.
 */
import { type Index, index, type NodeId, type Progress, type RaftCore, type ReplicaId } from '../../core/index.ts';
import type { ReplicaContext } from '../context/replica-context.ts';

/** A follower that has begun to catch up may be silent for this long, as during a restart or on a congested link. */
const SILENT_MS = 15_000;
/**
 * A snapshot of a large state takes minutes, during which the group lacks a replica. Its leader therefore also waits for
 * a follower that has just stopped, for long enough that a rolling restart needs no snapshots.
 */
const LARGE_STATE = { bytes: 256 * 1024 * 1024, silentMs: 90_000 };
/** With a large state, every replica keeps this share of its log at a compaction, in case it becomes the leader. */
const TAIL_SHARE = 1 / 4;
/** Allows for flushing and opening a large snapshot. */
const STALLED_MS = 120_000;
/** The pause after a snapshot that the writes have outrun. It doubles each time. */
const PAUSE_MS = { first: 15_000, max: 60_000 };
/** A pause ends early once the write rate, measured over this long, has halved. */
const RATE_WINDOW_MS = 2_000;

/** The bytes committed up to some time. A group that needs the follower for its majority commits none. */
interface Sample {
  readonly atMs: number;
  readonly bytes: number;
}

interface Follower {
  /** It needs the entries after this index. */
  position: number;
  /** Its snapshot, with the bytes acknowledged so far. */
  snapshot: { readonly index: Index; bytes: number } | null;
  /** False while it may be a follower that has just crashed. */
  hasAdvanced: boolean;
  advancedMs: number;
  activeMs: number;
  readonly since: Sample;
}

interface Pause {
  readonly durationMs: number;
  untilMs: number;
  /** The write rate that outran the follower. */
  readonly bytesPerMs: number;
  sample: Sample;
}

interface CatchUpSources {
  /** See `StateMachine.sizeBytes`. */
  readonly stateBytes: () => number;
  readonly nodeOf: (id: ReplicaId) => NodeId | undefined;
}

export class CatchUpTracker {
  readonly #context: ReplicaContext;
  readonly #core: RaftCore;
  readonly #sources: CatchUpSources;
  readonly #followers = new Map<ReplicaId, Follower>();
  readonly #pauses = new Map<ReplicaId, Pause>();
  #compactedBytes = 0;
  /** `#compactedBytes` as of each compaction within the retained range, oldest first. */
  #marks: { readonly index: number; readonly bytes: number }[] = [];

  constructor(context: ReplicaContext, sources: CatchUpSources) {
    this.#context = context;
    this.#core = context.core;
    this.#sources = sources;
  }

  /** Size of the entries retained on disk, rounded up to a whole compaction. */
  get retainedBytes(): number {
    return this.#compactedBytes - (this.#marks[0]?.bytes ?? this.#compactedBytes);
  }

  /** How much of the log a compaction keeps when the log has reached its limit. */
  get tailBytes(): number {
    return this.#hasLargeState() ? TAIL_SHARE * this.#context.environment.settings.snapshotLogBytes : 0;
  }

  /** See `Replica.hasDependentFollower`. */
  get hasDependentFollower(): boolean {
    if (!this.#hasLargeState()) return false;
    if (this.#followers.size > 0) return true;
    const beforeTail = this.#core.indexBeforeTail(this.tailBytes);
    return this.#core.status().progress.some((member) => member.recentActive && this.positionOf(member) < beforeTail);
  }

  /** The index after which the follower needs entries, or -1 if it is waiting for a snapshot to begin. */
  positionOf({ id, state, match, next }: Progress): number {
    if (state === 'snapshot') return this.#followers.get(id)?.snapshot?.index ?? -1;
    return state === 'probe' ? next - 1 : match;
  }

  // ---- Snapshots

  /** False while another snapshot would only be outrun like the last. */
  isSnapshotUseful(to: ReplicaId): boolean {
    const pause = this.#pauses.get(to);
    if (pause === undefined) return true;
    const now = this.#sample();
    if (now.atMs - pause.sample.atMs >= RATE_WINDOW_MS) {
      if (2 * bytesPerMs(pause.sample, now) <= pause.bytesPerMs) pause.untilMs = now.atMs;
      pause.sample = now;
    }
    return now.atMs >= pause.untilMs;
  }

  /** Retains the entries after a snapshot whose index is `at` or later. */
  snapshotStarted(to: ReplicaId, at: Index): void {
    const follower = this.#track(to, at);
    follower.snapshot = { index: at, bytes: 0 };
    // On a congested link, the first acknowledgement can take longer than an election timeout.
    this.#advanced(follower);
  }

  /** Records that the follower has acknowledged `bytes` more of its snapshot. */
  snapshotAdvanced(to: ReplicaId, bytes: number): void {
    const follower = this.#followers.get(to);
    if (follower?.snapshot == null) return;
    follower.snapshot.bytes += bytes;
    this.#advanced(follower);
  }

  /**
   * True if the follower has received less than twice what was committed since its snapshot began. A snapshot that
   * keeps this lead ends far below the limit for retained entries.
   */
  isOutrun(to: ReplicaId): boolean {
    const follower = this.#followers.get(to);
    return follower?.snapshot != null && follower.snapshot.bytes < 2 * (this.#sample().bytes - follower.since.bytes);
  }

  snapshotFailed(to: ReplicaId): void {
    this.#followers.delete(to);
  }

  // ---- Retention

  /** Compacts the log to `to`, in memory and on disk, and retains what followers need. */
  compact(to: Index): void {
    const { environment, group } = this.#context;
    const core = this.#core;
    const term = core.termAt(to)!;
    const before = { index: core.firstIndex - 1, bytes: this.#compactedBytes };
    const { logBytes } = core;
    this.#update(to);
    if (this.#marks.length === 0) this.#marks.push(before);
    this.#retain(to);
    environment.log.compact(group, to, term);
    this.#compactedBytes += logBytes - core.logBytes;
    if (this.#marks.length === 0) return;
    this.#marks.push({ index: to, bytes: this.#compactedBytes });
    this.#enforceLimit();
  }

  /** Releases the entries that are no longer needed. */
  tick(): void {
    if (this.#followers.size === 0 && this.#marks.length === 0) return;
    this.#update(this.#core.firstIndex - 1);
    this.#retain();
  }

  /** Gives up on all followers, because the log no longer has their entries. */
  entriesLost(): void {
    for (const id of [...this.#followers.keys()]) this.#giveUp(id, 'the disk is short of space, or the log is corrupt');
    this.#retain();
  }

  /** Releases everything. Called when leadership is lost. */
  clear(): void {
    this.#followers.clear();
    this.#pauses.clear();
    this.#retain();
  }

  /** Tracks exactly the followers that need entries up to `compacted` and are worth waiting for. */
  #update(compacted: number): void {
    const { progress } = this.#core.status();
    for (const byId of [this.#followers, this.#pauses]) {
      for (const id of byId.keys()) if (!progress.some((member) => member.id === id)) byId.delete(id);
    }
    for (const member of progress) {
      const { id, state, recentActive } = member;
      const position = this.positionOf(member);
      if (position < this.#core.firstRetainedIndex - 1) {
        this.#followers.delete(id);
      } else if (state === 'replicate' && position >= compacted) {
        this.#followers.delete(id);
        this.#pauses.delete(id);
      } else if (this.#followers.has(id)) {
        this.#check(member, position);
      } else if (position < compacted) {
        // A silent follower is tracked only as its entries leave the memory, so that its time limit starts only once.
        if (recentActive || (position >= this.#core.firstIndex - 1 && this.#hasLargeState())) this.#track(id, position);
      }
    }
  }

  #hasLargeState(): boolean {
    return this.#sources.stateBytes() >= LARGE_STATE.bytes;
  }

  #maxSilentMs({ hasAdvanced }: Follower): number {
    if (this.#hasLargeState()) return LARGE_STATE.silentMs;
    return hasAdvanced ? SILENT_MS : 0;
  }

  #track(id: ReplicaId, position: number): Follower {
    const since = this.#sample();
    const { atMs } = since;
    const follower = { position, snapshot: null, hasAdvanced: false, advancedMs: atMs, activeMs: atMs, since };
    this.#followers.set(id, follower);
    return follower;
  }

  #check({ id, state, match, recentActive }: Progress, position: number): void {
    const follower = this.#followers.get(id)!;
    const nowMs = this.#context.environment.clock.monotonicMs();
    if (match > follower.position) this.#advanced(follower);
    follower.position = position;
    // A snapshot in flight has its own timeout, and would be useless without the entries that follow it.
    if (recentActive || state === 'snapshot') follower.activeMs = nowMs;
    else if (nowMs - follower.activeMs >= this.#maxSilentMs(follower)) this.#followers.delete(id);
    if (nowMs - follower.advancedMs >= STALLED_MS) this.#giveUp(id, `it made no progress for ${STALLED_MS / 1000} s`);
  }

  #advanced(follower: Follower): void {
    follower.hasAdvanced = true;
    follower.advancedMs = this.#context.environment.clock.monotonicMs();
  }

  /** Compacts the core to `to`, and retains the entries of the tracked followers. */
  #retain(to = index(this.#core.firstIndex - 1)): void {
    const { environment, group } = this.#context;
    const core = this.#core;
    if (this.#marks.length === 0) return;
    const after = Math.min(to, ...[...this.#followers.values()].map(({ position }) => position));
    // An idle log would otherwise be woken on every tick.
    if (after < to && after === core.firstRetainedIndex - 1 && to < core.firstIndex) return;
    environment.log.retain(group, after, to);
    // A former leader has nothing to release in its core, whose log may already start at an unapplied snapshot.
    if (core.role === 'leader' || to >= core.firstIndex) core.compact(to, index(after));
    if (after === to) this.#marks = [];
    while (this.#marks.length > 1 && this.#marks[1]!.index <= after) this.#marks.shift();
  }

  /**
   * A follower that is faster than the writes falls behind by less than the size of its snapshot while it receives it.
   * The limit is twice that, plus what the log can hold in memory before the first entries are retained.
   */
  #enforceLimit(): void {
    const { catchUpLogBytes, snapshotLogBytes } = this.#context.environment.settings;
    const stateBytes = this.#sources.stateBytes();
    for (const [id, { snapshot }] of [...this.#followers].sort(([, a], [, b]) => a.position - b.position)) {
      const limitBytes = catchUpLogBytes + 2 * (snapshotLogBytes + Math.max(stateBytes, snapshot?.bytes ?? 0));
      if (this.retainedBytes <= limitBytes) return;
      this.#giveUp(id, 'writes arrive faster than it can receive or apply them');
      this.#retain();
    }
  }

  #giveUp(id: ReplicaId, reason: string): void {
    const { environment, event } = this.#context;
    const follower = this.#followers.get(id);
    if (follower === undefined) return;
    this.#followers.delete(id);
    environment.stats.failedCatchUps++;
    event('warn', `the replica on ${this.#sources.nodeOf(id)} cannot catch up from the log: ${reason}`);
    if (follower.snapshot === null) return;
    const sample = this.#sample();
    const durationMs = Math.min(PAUSE_MS.max, 2 * (this.#pauses.get(id)?.durationMs ?? PAUSE_MS.first / 2));
    const untilMs = sample.atMs + durationMs;
    this.#pauses.set(id, { durationMs, untilMs, bytesPerMs: bytesPerMs(follower.since, sample), sample });
  }

  #sample(): Sample {
    const bytes = this.#compactedBytes + this.#core.logBytes - this.#core.uncommittedBytes;
    return { atMs: this.#context.environment.clock.monotonicMs(), bytes };
  }
}

const bytesPerMs = (from: Sample, to: Sample): number => (to.bytes - from.bytes) / Math.max(1, to.atMs - from.atMs);
