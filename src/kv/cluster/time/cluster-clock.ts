/**
 * Cluster time, on which TTLs and all other replicated durations are measured. It starts as Unix time and from then on
 * advances with the monotonic clocks, so setting wall clocks has no effect on it. It can therefore differ from Unix time
 * by any amount, and dates that users see must be converted. See docs/design/time.md.
 *
 * Each node keeps its own copy and compares it with its peers' copies once a second. A node *has the time* once its copy
 * is confirmed. Before that, after a start or a possible suspend, the copy is only an estimate.
 *
 * The workers of a node have a copy each, but share their clocks. They therefore count as one in medians and majorities.
 */
import * as z from 'zod';
import { type Clock, type NodeId, wallClockOffsetMs } from '../../../raft/index.ts';
import { nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { MAX_DRIFT, WriteDeadlines } from './write-deadlines.ts';

const SAMPLE_TTL_MS = 10_000;
/** Samples with a longer round trip are too imprecise. */
const MAX_ROUND_TRIP_MS = 1_000;
/** With more peers, a sample that only confirms the previous one is evaluated at the next tick. */
const MAX_EAGER_SAMPLES = 8;
/** Smaller differences from the peers are not corrected, or sampling errors would add up to a drift. */
const TOLERANCE_MS = 100;
/** If wall time minus monotonic time changes by this much between two readings, one of the clocks has jumped. */
const JUMP_MS = 500;
/** How long nodes with different estimates wait for the remaining nodes, which may break the tie. */
const TIE_WAIT_MS = 3_000;
/** Bounds that are this close count as one time, so that TTLs on an ordinary network are stored as they were given. */
const PRECISE_MS = 50;
/** How far a logged timestamp may be ahead of this copy through ordinary drift. Beyond that, the copy is advanced. */
const MAX_LEAD_MS = 2_000;
/** The saved offset and the offset to Unix time follow only changes above this size. */
const OFFSET_STEP_MS = 250;
/** How long most wall clocks must contradict the Unix time before it follows them. */
const UNIX_HOLD_MS = 30_000;
/** A key counts as overdue if it has not been deleted this long after its expiry. */
const EXPIRY_GRACE_MS = 1_000;

/** A node's clocks, as sent in heartbeats. */
export const clockReportSchema = z.object({
  wallMs: z.number(),
  clusterMs: z.number(),
  hasTime: z.boolean(),
  /** The highest timestamp that any replica is known to hold. */
  floorMs: z.number(),
});

export type ClockReport = z.infer<typeof clockReportSchema>;

interface Bounds {
  readonly lowMs: number;
  readonly highMs: number;
}

/**
 * A peer's clock readings minus the local monotonic time. In this form they stay valid as time passes. Its cluster time
 * has bounds, because the peer read it at an unknown point of the round trip (Cristian 1989).
 */
interface Sample extends Bounds {
  /** The node of the worker that was sampled. */
  readonly node: NodeId;
  /** The bounds that this sample and the earlier ones give together. */
  readonly narrowed: Bounds;
  readonly wallMs: number;
  /** The peer's wall clock minus its cluster time, on which the round trip has no effect. */
  readonly wallOffsetMs: number;
  readonly hasTime: boolean;
  readonly receivedMs: number;
}

export interface ClusterClockOptions {
  readonly clock: Clock;
  /** This worker. Only needed if its node has others. */
  readonly self?: NodeId;
  /** The number of nodes in the cluster, including this one. Infinite if it is unknown. */
  readonly nodeCount: () => number;
  /** The highest timestamp in the state or the log of a local replica, or 0. */
  readonly highestMs: () => number;
  /** The last value passed to `saveOffset` before this process started, or 0. */
  readonly savedOffsetMs: number;
  /** Durably stores cluster time minus the local wall clock. Returns false if that has to be tried again. */
  readonly saveOffset: (offsetMs: number) => boolean;
}

const ascending = (values: readonly number[]): number[] => values.toSorted((a, b) => a - b);
const lowerMedian = (values: readonly number[]): number => ascending(values)[(values.length - 1) >> 1]!;
const upperMedian = (values: readonly number[]): number => ascending(values)[values.length >> 1]!;

/** Returns `value` if it is within `tolerance` of the range, and otherwise the nearest bound. */
const pulledInto = (value: number, low: number, high: number, tolerance: number): number =>
  value < low - tolerance ? low : value > high + tolerance ? high : value;

/** Intersects new bounds with the earlier ones, unless they conflict, so that a few slow responses cost no precision. */
function narrow(bounds: Bounds, earlier: Sample | undefined, nowMs: number): Bounds {
  if (earlier === undefined || !earlier.hasTime) return bounds;
  const driftMs = MAX_DRIFT * (nowMs - earlier.receivedMs);
  const lowMs = Math.max(bounds.lowMs, earlier.narrowed.lowMs - driftMs);
  const highMs = Math.min(bounds.highMs, earlier.narrowed.highMs + driftMs);
  return lowMs <= highMs ? { lowMs, highMs } : bounds;
}

export class ClusterClock {
  readonly deadlines = new WriteDeadlines(this);
  readonly #options: ClusterClockOptions;
  readonly #clock: Clock;
  readonly #node: NodeId;
  readonly #samples = new Map<NodeId, Sample>();
  /** Cluster time minus the monotonic clock. */
  #baseMs: number;
  #hasTime = false;
  #floorMs = 0;
  #savedOffsetMs: number;
  /** The wall clock minus the monotonic clock at the last reading. */
  #wallBaseMs: number;
  /** Monotonic time of the last jump. */
  #jumpedAtMs = Number.NEGATIVE_INFINITY;
  /** How much an unconfirmed copy may be behind. */
  #uncertaintyMs = 0;
  /** Monotonic time at which to stop waiting for the nodes that could break a tie. */
  #tieEndsMs: number | null = null;
  /** Monotonic time until which a peer that is ahead may still overrule the estimate that this node has chosen. */
  #contestedUntilMs = Number.NEGATIVE_INFINITY;
  /** Bounds on the median of the nodes' copies, minus this copy. */
  #error: Bounds = { lowMs: 0, highMs: 0 };
  /** Unix time minus cluster time. Null until this node first has the time. */
  #unixOffsetMs: number | null = null;
  /** Monotonic time since which most wall clocks have contradicted the Unix time. */
  #contradictedSinceMs: number | null = null;

  constructor(options: ClusterClockOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#node = nodeOfWorker(options.self ?? '');
    this.#savedOffsetMs = options.savedOffsetMs;
    this.#wallBaseMs = wallClockOffsetMs(this.#clock);
    this.#baseMs = this.#wallBaseMs;
  }

  /** Estimates the time from the wall clock. Call once, when the local replicas are open. */
  start(): void {
    const highestMs = this.#options.highestMs();
    // A wall clock that was behind may have been corrected while the node was down. Adding the offset would then count
    // the correction as downtime, and expire keys early.
    const mayBeCorrected = this.#savedOffsetMs > 0 && this.#clock.wallMs() >= highestMs;
    this.#baseMs = this.#wallBaseMs + (mayBeCorrected ? 0 : this.#savedOffsetMs);
    if (mayBeCorrected) this.#uncertaintyMs = this.#savedOffsetMs;
    this.#raiseFloor(highestMs);
  }

  /** Call every second. */
  tick(): void {
    const now = this.#clock.monotonicMs();
    for (const [node, { receivedMs }] of this.#samples) {
      if (now - receivedMs >= SAMPLE_TTL_MS) this.#samples.delete(node);
    }
    this.#raiseFloor(this.#options.highestMs());
    this.#measureError();
    if (this.isSynced || (this.#hasTime && this.#unixOffsetMs === null)) this.#followWallClocks();
    const offsetMs = Math.round(this.#baseMs - this.#wallBaseMs);
    const hasChanged = this.#hasTime && Math.abs(offsetMs - this.#savedOffsetMs) > OFFSET_STEP_MS;
    if (hasChanged && this.#options.saveOffset(offsetMs)) this.#savedOffsetMs = offsetMs;
  }

  report(): ClockReport {
    this.#detectJump();
    const clusterMs = this.#clock.monotonicMs() + this.#baseMs;
    return { wallMs: this.#clock.wallMs(), clusterMs, hasTime: this.#hasTime, floorMs: this.#floorMs };
  }

  /** Records the report in a response that has just arrived. Do not pass unsolicited ones, whose delay is unknown. */
  addSample(node: NodeId, { wallMs, clusterMs, hasTime, floorMs }: ClockReport, roundTripMs: number): void {
    this.deadlines.observe(node, clusterMs, roundTripMs);
    this.#detectJump();
    const now = this.#clock.monotonicMs();
    if (roundTripMs > MAX_ROUND_TRIP_MS || now - roundTripMs < this.#jumpedAtMs) return;
    const bounds = { lowMs: clusterMs - now, highMs: clusterMs - now + roundTripMs };
    const narrowed = narrow(bounds, this.#samples.get(node), now);
    const wall = { wallMs: wallMs + roundTripMs / 2 - now, wallOffsetMs: wallMs - clusterMs };
    this.#samples.set(node, { node: nodeOfWorker(node), ...bounds, narrowed, ...wall, hasTime, receivedMs: now });
    // Taking the median of all samples for each sample costs quadratic time. A peer that still agrees with its earlier
    // samples and with this copy cannot move this copy.
    const agrees =
      narrowed !== bounds && pulledInto(this.#baseMs, bounds.lowMs, bounds.highMs, TOLERANCE_MS) === this.#baseMs;
    const isRoutine = agrees && hasTime && this.#hasTime && floorMs <= this.nowMs() + MAX_LEAD_MS;
    if (isRoutine && this.#samples.size > MAX_EAGER_SAMPLES) return this.#raiseFloor(floorMs);
    const confirmed = [...this.#samples.values()].filter((sample) => sample.hasTime);
    if (confirmed.length > 0 && (this.#hasTime || this.#canAdopt(confirmed))) this.#follow(confirmed, this.#hasTime);
    this.#raiseFloor(floorMs);
    this.#measureError();
    if (this.isSynced && this.#unixOffsetMs === null) this.#followWallClocks();
  }

  /** Call when a peer has restarted. Its new copy may lie outside the bounds of the old one. */
  dropSample(node: NodeId): void {
    this.#samples.delete(node);
  }

  /**
   * The median over the nodes, each of which counts with the median over its workers.
   * @param own this worker's value, or null if it does not count
   */
  #median(
    middle: typeof lowerMedian,
    own: number | null,
    samples: readonly Sample[],
    read: (sample: Sample) => number,
  ): number {
    const byNode = new Map<NodeId, number[]>(own === null ? [] : [[this.#node, [own]]]);
    for (const sample of samples) byNode.getOrInsert(sample.node, []).push(read(sample));
    return middle([...byNode.values()].map((values) => (values.length === 1 ? values[0]! : middle(values))));
  }

  /** How many nodes the samples come from, if this one is always included. */
  #countWithSelf(samples: readonly Sample[]): number {
    return new Set([this.#node, ...samples.map(({ node }) => node)]).size;
  }

  /** Call when the samples or this copy have changed. Of two middle copies, either may become the median. */
  #measureError(): void {
    const baseMs = this.#baseMs;
    // A peer's estimate counts if this copy may have been taken from it. Any other estimate is about to be replaced.
    const peers = [...this.#samples.values()].filter(
      ({ hasTime, lowMs, highMs }) => hasTime || pulledInto(baseMs, lowMs, highMs, TOLERANCE_MS) === baseMs,
    );
    const lowMs = this.#median(lowerMedian, 0, peers, ({ narrowed }) => narrowed.lowMs - baseMs);
    const highMs = this.#median(upperMedian, 0, peers, ({ narrowed }) => narrowed.highMs - baseMs);
    const nearestMs = Math.trunc(pulledInto(0, lowMs, highMs, 0));
    // A copy that stays further ahead was raised to a stored timestamp, and the peers are about to follow it.
    const isPrecise = highMs - lowMs <= PRECISE_MS && nearestMs >= -TOLERANCE_MS;
    this.#error = isPrecise
      ? { lowMs: nearestMs, highMs: nearestMs }
      : {
          lowMs: Math.floor(pulledInto(lowMs, -MAX_LEAD_MS, 0, 0)),
          highMs: Math.ceil(pulledInto(highMs, 0, MAX_LEAD_MS, 0)),
        };
  }

  /**
   * A peer that has run alone has the time, but its monotonic clock may have been fast. Without a majority of such peers,
   * this node therefore adopts no time that is later than its own estimate.
   */
  #canAdopt(confirmed: readonly Sample[]): boolean {
    const lowMs = this.#median(lowerMedian, null, confirmed, (sample) => sample.lowMs);
    const nodes = new Set(confirmed.map(({ node }) => node)).size;
    return nodes * 2 > this.#options.nodeCount() || lowMs <= this.#baseMs + this.#uncertaintyMs + JUMP_MS;
  }

  /** Moves this copy to the samples' median. Of two middle values it takes the lower, which only lengthens TTLs. */
  #follow(samples: readonly Sample[], countsSelf: boolean): void {
    const own = countsSelf ? this.#baseMs : null;
    const lowMs = this.#median(lowerMedian, own, samples, (sample) => sample.lowMs);
    const highMs = this.#median(lowerMedian, own, samples, (sample) => sample.highMs);
    const beforeMs = this.#baseMs;
    this.#baseMs = pulledInto(beforeMs, lowMs, highMs, TOLERANCE_MS);
    this.#hasTime = true;
    this.#uncertaintyMs = 0;
    this.#tieEndsMs = null;
    this.#raiseFloor(this.#baseMs < beforeMs - MAX_LEAD_MS ? this.#options.highestMs() : 0);
    if (this.#baseMs < beforeMs) this.deadlines.onSetback(beforeMs - this.#baseMs);
  }

  /**
   * Advances this copy if it is far behind a timestamp that a replica has stored. A shard's clock never goes back, so
   * it would stand still, and no key would expire, until the cluster time had caught up.
   */
  #raiseFloor(timestampMs: number): void {
    this.#floorMs = Math.max(this.#floorMs, timestampMs);
    const floorBaseMs = this.#floorMs - this.#clock.monotonicMs();
    if (this.#baseMs < floorBaseMs - MAX_LEAD_MS) this.#baseMs = floorBaseMs;
  }

  /**
   * If the wall clock jumps ahead, it was either set, or the host was suspended and the monotonic clock missed that
   * time. If it jumps back, the monotonic clock may be at fault too. The copy needs to be confirmed again in each case.
   */
  #detectJump(): void {
    const wallBaseMs = wallClockOffsetMs(this.#clock);
    const jumpMs = wallBaseMs - this.#wallBaseMs;
    this.#wallBaseMs = wallBaseMs;
    if (Math.abs(jumpMs) <= JUMP_MS) return;
    this.#jumpedAtMs = this.#clock.monotonicMs();
    this.#uncertaintyMs += Math.max(0, jumpMs);
    this.#hasTime = false;
    this.#samples.clear();
  }

  /** True if this node has the time, and has recently compared it with a majority of the cluster. */
  get isSynced(): boolean {
    return this.isSyncedAmong([...this.#samples.keys()], this.#options.nodeCount());
  }

  /** Like `isSynced`, for a group that includes this node. A leader always reaches a majority of its group. */
  isSyncedAmong(nodes: readonly NodeId[], count: number = nodes.length): boolean {
    this.#detectJump();
    const sinceMs = this.#clock.monotonicMs() - SAMPLE_TTL_MS;
    const sampled = [this.#node];
    for (const node of nodes) {
      const sample = this.#samples.get(node);
      if (sample === undefined || sample.receivedMs <= sinceMs || sampled.includes(sample.node)) continue;
      // A peer whose unconfirmed estimate is earlier does not count, because it may yet move this copy back.
      if (!this.#hasTime || sample.hasTime || sample.highMs + JUMP_MS >= this.#baseMs) sampled.push(sample.node);
    }
    if (sampled.length * 2 <= count) return false;
    if (this.#hasTime) return !this.#isContested();
    this.#chooseEstimate(count);
    return this.#hasTime && this.isSyncedAmong(nodes, count);
  }

  /** Chooses a time from the nodes' estimates if no peer's time can be adopted, as after a full cluster restart. */
  #chooseEstimate(count: number): void {
    const now = this.#clock.monotonicMs();
    const samples = [...this.#samples.values()];
    const agreeing = this.#countWithSelf(
      samples.filter(({ lowMs, highMs }) => pulledInto(this.#baseMs, lowMs, highMs, TOLERANCE_MS) === this.#baseMs),
    );
    const isComplete = this.#countWithSelf(samples) >= this.#options.nodeCount();
    if (!isComplete && (agreeing === 1 || agreeing * 2 <= count)) {
      this.#tieEndsMs ??= now + TIE_WAIT_MS;
      if (now < this.#tieEndsMs) return;
      // The only replica of a group has no second clock to consult, so it does not count its downtime.
      if (samples.length === 0 && this.#floorMs > 0) this.#baseMs = this.#floorMs - now;
    }
    this.#follow(samples, true);
    this.#measureError();
    this.#contestedUntilMs = now + SAMPLE_TTL_MS;
  }

  /**
   * An estimate can win against a later time that only a minority has. Until that peer has followed, a third node may
   * side with it. This copy would then jump ahead, and shorten the TTLs that it has timestamped meanwhile.
   */
  #isContested(): boolean {
    if (this.#clock.monotonicMs() >= this.#contestedUntilMs) return false;
    return [...this.#samples.values()].some(({ hasTime, lowMs }) => hasTime && lowMs > this.#baseMs + JUMP_MS);
  }

  /** Derives the Unix time from the median of the wall clocks. It stays as it is while they are evenly split. */
  #followWallClocks(): void {
    const medianOffset = (middle: typeof lowerMedian): number =>
      this.#median(middle, this.#wallBaseMs - this.#baseMs, [...this.#samples.values()], (sample) =>
        sample.hasTime ? sample.wallOffsetMs : sample.wallMs - this.#baseMs,
      );
    const [lowMs, highMs] = [medianOffset(lowerMedian), medianOffset(upperMedian)];
    const targetOf = (offsetMs: number): number => Math.round(pulledInto(offsetMs, lowMs, highMs, OFFSET_STEP_MS));
    // Clocks that agree with cluster time again have been corrected, and need no waiting period.
    const targetMs = targetOf(0) === 0 && highMs - lowMs <= OFFSET_STEP_MS ? 0 : targetOf(this.unixOffsetMs);
    const now = this.#clock.monotonicMs();
    this.#contradictedSinceMs ??= now;
    if (this.#unixOffsetMs === null || targetMs === 0 || now - this.#contradictedSinceMs >= UNIX_HOLD_MS) {
      this.#unixOffsetMs = targetMs;
    }
    if (this.#unixOffsetMs === targetMs) this.#contradictedSinceMs = null;
  }

  /** True if this node's copy has been confirmed since it started or one of its clocks last jumped. */
  get hasTime(): boolean {
    this.#detectJump();
    return this.#hasTime;
  }

  /** True if there is a recent sample of the node's clocks. */
  hasSample(node: NodeId): boolean {
    this.#detectJump();
    return this.#samples.has(node);
  }

  monotonicMs(): number {
    return this.#clock.monotonicMs();
  }

  /** Returns the cluster time in whole milliseconds. */
  nowMs(): number {
    return Math.floor(this.#clock.monotonicMs() + this.#baseMs);
  }

  /** Returns a time that most nodes' copies have reached, if this node is synced. Only this time may expire a key. */
  earliestMs(): number {
    return this.nowMs() + this.#error.lowMs;
  }

  /** How far most nodes' copies may be ahead of `earliestMs`, in whole milliseconds. 0 unless the links are slow. */
  get marginMs(): number {
    return this.#error.highMs - this.#error.lowMs;
  }

  /** Returns an upper bound on the cluster time, assuming that any unconfirmed clock jump was a host suspend. */
  latestMs(): number {
    return this.nowMs() + this.#uncertaintyMs;
  }

  /** Keys that expire at or before this time should already be deleted. 0 while not synced. */
  overdueMs(): number {
    return this.isSynced ? this.earliestMs() - EXPIRY_GRACE_MS : 0;
  }

  /** True if a key with this expiry time (0 for none) should already be deleted. */
  isOverdue(expiresMs: number): boolean {
    return expiresMs !== 0 && expiresMs <= this.earliestMs() - EXPIRY_GRACE_MS && this.isSynced;
  }

  /** The median of the nodes' copies. Nodes agree on it more closely than on `nowMs`, but it jitters. */
  medianMs(): number {
    const peers = [...this.#samples.values()].filter(({ hasTime }) => hasTime);
    const baseMs = this.#median(lowerMedian, this.#baseMs, peers, ({ lowMs, highMs }) => (lowMs + highMs) / 2);
    return this.#clock.monotonicMs() + baseMs;
  }

  /** Unix time minus cluster time. Exactly 0 unless wall clocks were set or the cluster time missed an interval. */
  get unixOffsetMs(): number {
    return this.#unixOffsetMs ?? 0;
  }

  /** False until `unixOffsetMs` has been measured, which can be a second after this node first has the time. */
  get hasUnixTime(): boolean {
    return this.#unixOffsetMs !== null;
  }

  /** Returns the Unix time in whole milliseconds according to most nodes, ignoring brief jumps of their clocks. */
  unixMs(): number {
    return this.nowMs() + this.unixOffsetMs;
  }

  /** Formats a cluster time as an ISO 8601 date. */
  dateOf(clusterMs: number): string {
    return new Date(clusterMs + this.unixOffsetMs).toISOString();
  }

  /** How far the wall clock of a peer, or by default of this node, is ahead of `unixMs`. Null without a sample. */
  wallErrorMs(peer?: NodeId): number | null {
    const baseMs = peer === undefined ? wallClockOffsetMs(this.#clock) : this.#samples.get(peer)?.wallMs;
    return baseMs === undefined ? null : Math.round(baseMs - this.#baseMs - this.unixOffsetMs);
  }
}
