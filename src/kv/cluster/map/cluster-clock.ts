/**
 * Cluster time: the local wall clock, clamped to within 500 ms of the median of all nodes' clocks. One node with a
 * wrong clock can therefore neither expire keys early nor stall expiry, even as a leader.
 */
import { type Clock, ClockJumpDetector, type NodeId } from '../../../raft/index.js';

const MAX_SKEW_MS = 500;
const SAMPLE_TTL_MS = 30_000;
/** Samples with a longer round trip are too imprecise. */
const MAX_ROUND_TRIP_MS = 500;
/** An expired key must be deleted within this time. */
const EXPIRY_GRACE_MS = 1_000;

interface Sample {
  /** The peer's wall clock minus the local monotonic clock, at the midpoint of the round trip. */
  readonly offsetMs: number;
  readonly sentMs: number;
  readonly receivedMs: number;
}

export class ClusterClock {
  readonly #clock: Clock;
  readonly #peerCount: () => number;
  readonly #samples = new Map<NodeId, Sample>();
  /** Peer offsets in ascending order. Sorted on arrival, because every write reads the time. */
  #offsets: number[] = [];
  /** When the oldest sample expires. */
  #nextExpiryMs = Number.POSITIVE_INFINITY;
  readonly #jumpDetector: ClockJumpDetector;
  /** Monotonic time at which the local wall and monotonic clocks were last seen to diverge. */
  #lastJumpMs = Number.NEGATIVE_INFINITY;

  /** @param peerCount returns the number of other nodes in the cluster */
  constructor(clock: Clock, peerCount: () => number) {
    this.#clock = clock;
    this.#peerCount = peerCount;
    this.#jumpDetector = new ClockJumpDetector(clock);
  }

  /**
   * Call every second. The monotonic clock stops during a host suspend, which makes old samples look recent, so samples
   * from before a jump no longer count toward `isSynced`. They still clamp the local clock, because the jump may
   * instead be a wrong adjustment of the wall clock.
   */
  detectJump(): void {
    const now = this.#clock.monotonicMs();
    if (this.#jumpDetector.poll(now) > 0) this.#lastJumpMs = now;
  }

  #isSinceJump({ sentMs }: Sample): boolean {
    return sentMs >= this.#lastJumpMs;
  }

  /**
   * Records a peer's wall clock from a response that has just arrived. The error is at most half the round trip
   * (Cristian 1989). Do not pass times from unsolicited messages, whose delay is unknown.
   */
  addSample(node: NodeId, wallMs: number, roundTripMs: number): void {
    if (roundTripMs > MAX_ROUND_TRIP_MS) return;
    this.detectJump();
    const now = this.#clock.monotonicMs();
    const offsetMs = wallMs + roundTripMs / 2 - now;
    this.#samples.set(node, { offsetMs, sentMs: now - roundTripMs, receivedMs: now });
    this.#rebuildOffsets(now);
  }

  #rebuildOffsets(now: number): void {
    this.#nextExpiryMs = Number.POSITIVE_INFINITY;
    for (const [node, { receivedMs }] of this.#samples) {
      if (now - receivedMs >= SAMPLE_TTL_MS) this.#samples.delete(node);
      else this.#nextExpiryMs = Math.min(this.#nextExpiryMs, receivedMs + SAMPLE_TTL_MS);
    }
    const samples = [...this.#samples.values()];
    const recent = samples.filter((sample) => this.#isSinceJump(sample));
    // Prefer samples taken since the last jump: after a suspend, all earlier ones lag by its duration.
    const usable = recent.length > 0 ? recent : samples;
    this.#offsets = usable.map(({ offsetMs }) => offsetMs).sort((a, b) => a - b);
  }

  monotonicMs(): number {
    return this.#clock.monotonicMs();
  }

  localWallMs(): number {
    return this.#clock.wallMs();
  }

  /** True if there are recent samples for a majority of the cluster, counting this node. */
  get isSynced(): boolean {
    return this.isSyncedAmong([...this.#samples.keys()], this.#peerCount() + 1);
  }

  /** Like `isSynced`, for a group that includes this node. A leader always reaches a majority of its group. */
  isSyncedAmong(nodes: readonly NodeId[], count: number = nodes.length): boolean {
    this.#refresh();
    let sampled = 1;
    for (const node of nodes) if (this.#hasSample(node)) sampled++;
    return sampled * 2 > count;
  }

  /** True if a key with this expiry time (0 for none) should already be deleted. Always false while not synced. */
  isOverdue(expiresMs: number): boolean {
    return expiresMs !== 0 && this.nowMs() >= expiresMs + EXPIRY_GRACE_MS && this.isSynced;
  }

  /** True if there is a recent sample of the node's clock. */
  hasSample(node: NodeId): boolean {
    this.#refresh();
    return this.#hasSample(node);
  }

  #hasSample(node: NodeId): boolean {
    const sample = this.#samples.get(node);
    return sample !== undefined && this.#isSinceJump(sample);
  }

  #refresh(): void {
    this.detectJump();
    const now = this.#clock.monotonicMs();
    if (now >= this.#nextExpiryMs) this.#rebuildOffsets(now);
  }

  /** Returns the cluster time in whole milliseconds since the Unix epoch. */
  nowMs(): number {
    const median = this.medianMs();
    return Math.floor(Math.min(Math.max(this.#clock.wallMs(), median - MAX_SKEW_MS), median + MAX_SKEW_MS));
  }

  /** The median of all nodes' clocks. Nodes agree on it more closely than on `nowMs`, but it jitters. */
  medianMs(): number {
    const now = this.#clock.monotonicMs();
    if (now >= this.#nextExpiryMs) this.#rebuildOffsets(now);
    const local = this.#clock.wallMs() - now;
    // Clamping the local offset between the two middle peer offsets gives the median of all nodes. With an even number
    // of nodes it gives the lower median, so that one fast clock cannot move time forward.
    const middle = this.#offsets.length >> 1;
    const low = middle > 0 ? this.#offsets[middle - 1]! : Number.NEGATIVE_INFINITY;
    const high = middle < this.#offsets.length ? this.#offsets[middle]! : Number.POSITIVE_INFINITY;
    return now + Math.min(Math.max(local, low), high);
  }
}
