/**
 * The time that leaders stamp entries with (architecture decision 8). It follows this node's wall clock only as far as
 * that agrees with the others': within 500 ms of the median of what the nodes say. So one node with a wrong clock can
 * neither expire everything nor stop expiry, also when it leads.
 *
 * Asked for every write: the others' words are sorted when they come, not when the time is asked for.
 */
import { type Clock, ClockJumpDetector, type NodeId } from '../../raft/index.js';

const MAX_DISTANCE_MS = 500;
/** What a node said longer ago than this no longer counts. */
const FORGET_MS = 30_000;
/** An answer that took longer may have been read off the other's clock that much earlier: it tells too little. */
const ROUND_TRIP_MAX_MS = 500;
/** A key with a TTL, after its time. */
const GONE_AFTER_MS = 1_000;

interface Sample {
  /** The peer's wall clock minus our monotonic clock, in the middle of the round trip. */
  readonly offsetMs: number;
  readonly askedMs: number;
  readonly heardMs: number;
}

export class ClusterClock {
  readonly #clock: Clock;
  readonly #peers: () => number;
  readonly #samples = new Map<NodeId, Sample>();
  /** Offsets of the others, ascending. */
  #offsets: number[] = [];
  /** When the oldest of the samples is to be forgotten. */
  #forgetMs = Number.POSITIVE_INFINITY;
  readonly #parting: ClockJumpDetector;
  /** When our two clocks were found to have parted, on the monotonic one. */
  #partedMs = Number.NEGATIVE_INFINITY;

  /** `peers`: how many other nodes the cluster has. */
  constructor(clock: Clock, peers: () => number) {
    this.#clock = clock;
    this.#peers = peers;
    this.#parting = new ClockJumpDetector(clock);
  }

  /**
   * Must be called every second. Where the machine sleeps, its monotonic clock stands still, and what the others said before
   * seems to have been said just now. So where the two clocks have parted, what was asked for before that no longer counts as
   * knowing the time. It still bounds our own clock: it may be the wall clock that was set.
   */
  detectJump(): void {
    const now = this.#clock.monotonicMs();
    if (this.#parting.poll(now) > 0) this.#partedMs = now;
  }

  #counts({ askedMs }: Sample): boolean {
    return askedMs >= this.#partedMs;
  }

  /**
   * An answer of `node`, which read `wall_ms` off its clock at some time during the `roundTrip_ms` that end now: right to
   * within half of that (Cristian 1989). What nobody asked for does not count: it may have been under way for long.
   */
  addSample(node: NodeId, wallMs: number, roundTripMs: number): void {
    if (roundTripMs > ROUND_TRIP_MAX_MS) return;
    this.detectJump();
    const now = this.#clock.monotonicMs();
    const offsetMs = wallMs + roundTripMs / 2 - now;
    this.#samples.set(node, { offsetMs, askedMs: now - roundTripMs, heardMs: now });
    this.#sort(now);
  }

  #sort(now: number): void {
    this.#forgetMs = Number.POSITIVE_INFINITY;
    for (const [node, { heardMs }] of this.#samples) {
      if (now - heardMs >= FORGET_MS) this.#samples.delete(node);
      else this.#forgetMs = Math.min(this.#forgetMs, heardMs + FORGET_MS);
    }
    const samples = [...this.#samples.values()];
    const counting = samples.filter((sample) => this.#counts(sample));
    // As soon as one is new, those of before rule no more: if the machine slept, they are all behind by the same.
    const ruling = counting.length > 0 ? counting : samples;
    this.#offsets = ruling.map(({ offsetMs }) => offsetMs).sort((a, b) => a - b);
  }

  monotonicMs(): number {
    return this.#clock.monotonicMs();
  }

  /** What this node's own wall clock says. */
  localWallMs(): number {
    return this.#clock.wallMs();
  }

  /** A majority of the nodes, this one included, has said lately what time it is. Without it the median means little. */
  get isSynced(): boolean {
    return this.isSyncedAmong([...this.#samples.keys()], this.#peers() + 1);
  }

  /** The same for some of the nodes, of which this one is one: a leader always reaches a majority of its group. */
  isSyncedAmong(nodes: readonly NodeId[], count: number = nodes.length): boolean {
    this.#refresh();
    let addSample = 1;
    for (const node of nodes) if (this.#isKnown(node)) addSample++;
    return addSample * 2 > count;
  }

  /** A key with a TTL is to be gone by now (README): only a shard that can commit nothing still has it. Never where the time is not agreed on. */
  isOverdue(expiresMs: number): boolean {
    return expiresMs !== 0 && this.nowMs() >= expiresMs + GONE_AFTER_MS && this.isSynced;
  }

  /** What time `node` has was heard lately. */
  hasSample(node: NodeId): boolean {
    this.#refresh();
    return this.#isKnown(node);
  }

  #isKnown(node: NodeId): boolean {
    const sample = this.#samples.get(node);
    return sample !== undefined && this.#counts(sample);
  }

  #refresh(): void {
    this.detectJump();
    this.#forget();
  }

  #forget(): void {
    const now = this.#clock.monotonicMs();
    if (now >= this.#forgetMs) this.#sort(now);
  }

  /** Whole milliseconds since 1970. */
  nowMs(): number {
    const now = this.#clock.monotonicMs();
    if (now >= this.#forgetMs) this.#sort(now);
    const own = this.#clock.wallMs() - now;
    // The median of the others and our own: our own, kept between the two that would be its neighbours there. Of an even
    // number it is the lower one of the two in the middle: neither of two nodes is believed more, and time should not jump
    // ahead.
    const middle = this.#offsets.length >> 1;
    const low = middle > 0 ? this.#offsets[middle - 1]! : Number.NEGATIVE_INFINITY;
    const high = middle < this.#offsets.length ? this.#offsets[middle]! : Number.POSITIVE_INFINITY;
    const median = Math.min(Math.max(own, low), high);
    return Math.floor(now + Math.min(Math.max(own, median - MAX_DISTANCE_MS), median + MAX_DISTANCE_MS));
  }
}
