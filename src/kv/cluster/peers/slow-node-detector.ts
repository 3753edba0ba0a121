/**
 * Decides whether this node is slow: it keeps waiting several times as long for a resource as other members of its
 * groups do. The rule is the same for every resource. See docs/design/node.md, "Slow nodes".
 */
import * as z from 'zod';
import type { NodeId } from '../../../raft/index.ts';
import { type Delay, type DelaySample, RESOURCES, type Resource } from './delay-meter.ts';

/** A sample is slow if it exceeds this multiple of a peer's delay, plus the margin. */
const SLOW_FACTOR = 3;
/** The samples kept per resource, and how many of them must be slow for a node to become and to remain slow. */
const SAMPLES = { kept: 7, toBecomeSlow: 6, toRemainSlow: 5 };
/** Just under a second, so that a sample spans four polls, or three late ones. */
const MIN_SAMPLE_MS = 800;
/** Without this limit, a node would remain slow for as long as it does not use the resource again. */
const MAX_SAMPLE_AGE_MS = 30_000;
/** A leader needs more of these than its followers. All members sync and apply the same entries. */
const LEADER_RESOURCES: readonly Resource[] = ['cpu', 'network'];
/** Enough for a slow node to transfer its leaderships, and for its successor to become slow under their load. */
const SUCCESSION_MS = 12_000;
/** How long a delay that comes with leading is remembered. Outlasts the return of a leadership to its preferred node. */
const LOAD_MEMORY_MS = 60_000;

const delayOfResource = z.object({ resource: z.enum(RESOURCES), delayMs: z.number() });

/** A node's part of a heartbeat. */
export const delayReportSchema = z.object({
  /** The typical delay of each resource that the node has used recently. */
  typicalMs: z.record(z.string(), z.number()),
  cores: z.number(),
  /** Present while the node is slow. `peerMs` is the delay of the peer that it was compared with. */
  slow: delayOfResource.extend({ peerMs: z.number() }).optional(),
  /** A delay that has moved from one node to another with the leadership, so that any leader would have it. */
  load: delayOfResource.optional(),
});
export type DelayReport = z.infer<typeof delayReportSchema>;
export type Slowness = NonNullable<DelayReport['slow']>;

interface SlowNodeOptions {
  /** Smaller differences between nodes are not worth a change of leader. */
  readonly marginMs: number;
  readonly measure: () => DelaySample;
  /** The other members of each of this node's groups. */
  readonly groups: () => readonly (readonly NodeId[])[];
  /** Undefined for a peer that is unreachable or has not reported yet. */
  readonly reportOf: (peer: NodeId) => DelayReport | undefined;
  readonly isLeader: () => boolean;
}

/**
 * The median, or the lower of the last two values if that is higher. When all nodes slow down together, each must learn
 * that of its peers before it has enough slow samples of its own.
 */
function typical(values: readonly number[]): number {
  return Math.max(values.toSorted((a, b) => a - b)[values.length >> 1]!, Math.min(...values.slice(-2)));
}

export class SlowNodeDetector {
  report: DelayReport = { typicalMs: {}, cores: 0 };
  readonly #options: SlowNodeOptions;
  readonly #samples = new Map<Resource, (Delay & { readonly atMs: number })[]>();
  #cores: number[] = [];
  /** The peers that are slow or recently became so, and when that began. */
  readonly #slowPeers = new Map<NodeId, { readonly resource: Resource; readonly sinceMs: number }>();
  #loadSeenMs = 0;
  #sampledMs: number;

  constructor(options: SlowNodeOptions, nowMs: number) {
    this.#options = options;
    this.#sampledMs = nowMs;
  }

  /** Takes a sample if one is due, and updates `report`. A pause of any length spoils only one sample. */
  poll(nowMs: number): void {
    if (nowMs - this.#sampledMs < MIN_SAMPLE_MS) return;
    this.#sampledMs = nowMs;
    this.#record(this.#options.measure(), nowMs);
    const groups = this.#options.groups();
    const peers = [...new Set(groups.flat())];
    this.#trackPeers(peers, nowMs);
    if (nowMs - this.#loadSeenMs > LOAD_MEMORY_MS) delete this.report.load;
    const slow = RESOURCES.map((resource) => this.#compare(resource, groups)).find(
      (slowness) => slowness !== null && !this.#attributeToLoad(slowness, peers),
    );
    if (slow) this.report.slow = slow;
    else delete this.report.slow;
  }

  /** True if this node is slow, also when compared with this particular peer. */
  isSlowerThan(peer: NodeId): boolean {
    return this.report.slow !== undefined && this.#compare(this.report.slow.resource, [[peer]]) !== null;
  }

  #record({ delays, cores }: DelaySample, nowMs: number): void {
    const typicalMs: Record<string, number> = {};
    for (const resource of RESOURCES) {
      const samples = this.#samples.get(resource)?.filter(({ atMs }) => nowMs - atMs <= MAX_SAMPLE_AGE_MS) ?? [];
      if (delays[resource] !== undefined) samples.push({ ...delays[resource], atMs: nowMs });
      if (samples.length > SAMPLES.kept) samples.shift();
      this.#samples.set(resource, samples);
      if (samples.length > 0) typicalMs[resource] = typical(samples.map(({ totalMs }) => totalMs));
    }
    this.#cores = [...this.#cores, cores].slice(-SAMPLES.kept);
    this.report = { ...this.report, typicalMs, cores: typical(this.#cores) };
  }

  #trackPeers(peers: readonly NodeId[], nowMs: number): void {
    for (const peer of new Set([...peers, ...this.#slowPeers.keys()])) {
      const [slow, known] = [this.#options.reportOf(peer)?.slow, this.#slowPeers.get(peer)];
      if (slow && !known) this.#slowPeers.set(peer, { resource: slow.resource, sinceMs: nowMs });
      if (!slow && known && nowMs - known.sinceMs > SUCCESSION_MS) this.#slowPeers.delete(peer);
    }
  }

  /**
   * Returns null unless each group has a much faster member. If all members of one group have the same delay, the likely
   * cause is that group's load, which the members of the other groups do not share.
   */
  #compare(resource: Resource, groups: readonly (readonly NodeId[])[]): Slowness | null {
    const fastestMs = groups.map((peers) => Math.min(...peers.map((peer) => this.#delayOf(peer, resource))));
    const peerMs = Math.max(...fastestMs.filter(Number.isFinite));
    if (!Number.isFinite(peerMs)) return null;
    // Halving the limit keeps a node that is close to it from changing its state all the time.
    const wasSlow = this.report.slow?.resource === resource;
    const limitMs = (SLOW_FACTOR * peerMs + this.#options.marginMs) / (wasSlow ? 2 : 1);
    const slowSamples = this.#samples.get(resource)!.filter(({ netMs }) => netMs > limitMs).length;
    if (slowSamples < (wasSlow ? SAMPLES.toRemainSlow : SAMPLES.toBecomeSlow)) return null;
    return { resource, delayMs: this.report.typicalMs[resource]!, peerMs };
  }

  /** The delay that the peer would have in this node's place. Infinity if that is unknown. */
  #delayOf(peer: NodeId, resource: Resource): number {
    const report = this.#options.reportOf(peer);
    const delayMs = report?.typicalMs[resource] ?? Number.POSITIVE_INFINITY;
    // On a machine that is short of CPU, a process waits for a core in proportion to the work that it does.
    return resource === 'cpu' && report?.cores ? delayMs * Math.max(1, this.report.cores / report.cores) : delayMs;
  }

  /**
   * If all nodes have the same CPU or bandwidth limit, a hot shard makes whichever node leads it look slow. That shows
   * only after one transfer: the old leader recovers just as the new one slows down. Returns true, and records the delay
   * for later leaders, if that has happened and this node's delay is comparable.
   */
  #attributeToLoad({ resource, delayMs }: Slowness, peers: readonly NodeId[]): boolean {
    const { reportOf, isLeader } = this.#options;
    if (!LEADER_RESOURCES.includes(resource) || this.report.slow !== undefined || !isLeader()) return false;
    const hasMovedHere = [...this.#slowPeers].some(
      ([peer, known]) => known.resource === resource && reportOf(peer) && !reportOf(peer)?.slow,
    );
    const known = [this.report, ...peers.map(reportOf)].find((report) => report?.load?.resource === resource)?.load;
    const load = hasMovedHere ? { resource, delayMs } : known;
    if (load === undefined || delayMs > SLOW_FACTOR * load.delayMs) return false;
    this.report.load = load;
    this.#loadSeenMs = this.#sampledMs;
    return true;
  }
}
