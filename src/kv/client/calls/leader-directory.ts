/**
 * Chooses the node for each request from cached slot owners, leaders and recent failures. The cache is only a hint:
 * nodes forward requests, so a stale entry costs one extra hop.
 */
import { parseSlots, SLOT_COUNT } from '../../../shardctrl/model/slot-ranges.ts';
import type { RoutingView } from '../../api/index.ts';

/** How long to avoid an unreachable node. Doubles with each consecutive failure. */
const PENALTY_MS = { first: 250, max: 10_000 } as const;
/** Leaders change without a new epoch, so the cache also expires by age. */
const REFRESH_AFTER_MS = 15_000;
const REFRESH_GAP_MS = 500;
/** How often the other nodes are probed while all addresses in use fail. */
const FALLBACK_GAP_MS = 3_000;
/** A node becomes a suspect after this long without a response, whether the request failed or was aborted. */
export const SILENCE_MS = 100;

interface CachedMap {
  readonly epoch: number;
  /** Index into `shards` by slot, or `UNOWNED`. */
  readonly owners: Uint16Array;
  readonly shards: readonly string[];
  /** Base URLs by node id. */
  readonly nodes: ReadonlyMap<string, string>;
  readonly atMs: number;
}

interface Penalty {
  failures: number;
  untilMs: number;
  isSuspect: boolean;
}

/**
 * What a failed attempt says about its address.
 *   - `declined`: a node responded, but could not serve the request.
 *   - `unreachable`: it failed quickly. It is avoided for a while.
 *   - `suspect`: it was silent, or is in another cluster. It is avoided until it responds to a probe.
 */
export type Blame = 'declined' | 'unreachable' | 'suspect';

export interface DirectoryOptions {
  /** Base URLs without a trailing slash; at least one. */
  readonly endpoints: readonly string[];
  readonly nowMs: () => number;
  /** Uniform in [0, 1). */
  readonly random: () => number;
  /** If false, use only the endpoints round-robin. */
  readonly direct: boolean;
  /** Without `direct`: also use the nodes that respond to a probe after all addresses in use have failed. */
  readonly fallback?: boolean;
}

const UNOWNED = 0xffff;

const penaltyAfter = (failures: number): number => Math.min(PENALTY_MS.max, PENALTY_MS.first * 2 ** failures);

export class LeaderDirectory {
  readonly #options: DirectoryOptions;
  /** Discovered nodes use HTTPS if any endpoint does, so that discovery never exposes a token. */
  readonly #scheme: string;
  readonly #penalties = new Map<string, Penalty>();
  /** By address: how long aborted attempts have waited since its last response, and when the latest was aborted. */
  readonly #silences = new Map<string, { readonly waitedMs: number; readonly untilMs: number }>();
  /** By shard. The worker is known only if the node has several. */
  readonly #leaders = new Map<string, { readonly node: string; readonly worker?: number | undefined }>();
  /** The addresses whose latest attempt has failed. */
  readonly #failing = new Set<string>();
  #map: CachedMap | null = null;
  #candidates: readonly string[];
  #nextIndex: number;
  #newestEpoch = -1;
  #refreshedMs = Number.NEGATIVE_INFINITY;
  #isStale = false;
  #mapRequired = false;
  /** True if an endpoint is or was the advertised address of a node. Otherwise the endpoints count as load balancers. */
  #hasNodeEndpoint = false;
  /** True while a load balancer leads to another cluster. */
  #isRedirected = false;
  #nextFallbackMs = Number.NEGATIVE_INFINITY;

  constructor(options: DirectoryOptions) {
    this.#options = options;
    this.#candidates = options.endpoints;
    this.#scheme = options.endpoints.some((base) => base.startsWith('https:')) ? 'https://' : 'http://';
    this.#nextIndex = Math.floor(options.random() * options.endpoints.length);
  }

  /** Number of known nodes. */
  get size(): number {
    return this.#candidates.length;
  }

  /**
   * The addresses to probe for whether the cluster still exists: endpoints and discovered nodes. Without direct
   * routing, discovered nodes are included only if an endpoint is itself a node. Otherwise the endpoints are load
   * balancers, which an operator may have pointed at another cluster on purpose.
   */
  get addresses(): readonly string[] {
    const nodes = [...(this.#map?.nodes.values() ?? [])];
    return this.#hasNodeEndpoint ? [...new Set([...this.#candidates, ...nodes])] : this.#candidates;
  }

  /** The addresses in use, without the suspects. */
  get trusted(): string[] {
    return this.#candidates.filter((base) => !this.#penalties.get(base)?.isSuspect);
  }

  /** Forgets everything that was learned about a cluster. */
  reset(): void {
    for (const each of [this.#penalties, this.#silences, this.#leaders, this.#failing]) each.clear();
    this.#hasNodeEndpoint = false;
    this.#isRedirected = false;
    this.#map = null;
    this.#candidates = this.#options.endpoints;
    this.#newestEpoch = -1;
  }

  shardOf(slot: number): string | undefined {
    return this.#map?.shards[this.#map.owners[slot] ?? UNOWNED];
  }

  /** Makes the first refresh due now, and keeps the map current even without direct routing. */
  requireMap(): void {
    this.#mapRequired = true;
  }

  /** Makes a refresh due, although no response has shown a change. */
  expireMap(): void {
    this.#isStale = true;
  }

  /** Returns the slot's leader if known and reachable, otherwise the next node. Skips `avoid` if possible. */
  pick(slot: number | null, avoid: string | null): string {
    const leader = slot === null ? null : this.#leaderOf(slot);
    if (leader !== null && leader !== avoid && this.#penaltyMs(leader) <= 0) return leader;
    let best: string | null = null;
    let bestPenaltyMs = Number.POSITIVE_INFINITY;
    for (let i = 0; i < this.#candidates.length; i++) {
      const base = this.#candidates[(this.#nextIndex + i) % this.#candidates.length];
      if (base === undefined || (base === avoid && this.#candidates.length > 1)) continue;
      const penaltyMs = this.#penaltyMs(base);
      if (penaltyMs < bestPenaltyMs) {
        best = base;
        bestPenaltyMs = penaltyMs;
      }
    }
    this.#nextIndex = (this.#nextIndex + 1) % this.#candidates.length;
    if (best === null) throw new Error('invariant: a client has at least one endpoint');
    return best;
  }

  #leaderOf(slot: number): string | null {
    const map = this.#map;
    if (map === null || !this.#options.direct) return null;
    const shard = this.shardOf(slot);
    const node = shard === undefined ? undefined : this.#leaders.get(shard)?.node;
    return node === undefined ? null : (map.nodes.get(node) ?? null);
  }

  /** The worker that leads the slot's shard, if `base` is its node and has several. */
  workerAt(base: string, slot: number | null): number | undefined {
    const worker = slot === null ? undefined : this.#leaders.get(this.shardOf(slot) ?? '')?.worker;
    return worker !== undefined && this.#leaderOf(slot!) === base ? worker : undefined;
  }

  #penaltyMs(base: string): number {
    const penalty = this.#penalties.get(base);
    if (penalty === undefined) return 0;
    return Math.max(0, penalty.untilMs - this.#options.nowMs()) + (penalty.isSuspect ? PENALTY_MS.max : 0);
  }

  /** Records a response of any status from a node of the cluster. */
  recordResponse(base: string, epoch: number | null): void {
    this.#penalties.delete(base);
    this.#silences.delete(base);
    this.#failing.delete(base);
    if (this.#isRedirected && this.#options.endpoints.includes(base)) this.#isRedirected = false;
    if (epoch !== null && epoch > this.#newestEpoch) this.#newestEpoch = epoch;
  }

  /** Records a failed attempt. Forgets the slot's leader if it was `base`. */
  recordFailure(base: string, slot: number | null, blame: Blame): void {
    this.#failing.add(base);
    if (blame !== 'declined') {
      const failures = this.#penalties.get(base)?.failures ?? 0;
      const untilMs = this.#options.nowMs() + penaltyAfter(failures);
      this.#penalties.set(base, { failures: failures + 1, untilMs, isSuspect: blame === 'suspect' });
    }
    if (slot === null || this.#leaderOf(slot) !== base) return;
    const shard = this.shardOf(slot);
    if (shard !== undefined) this.#leaders.delete(shard);
    this.#isStale = true;
  }

  /**
   * Records that an address belongs to another cluster. An operator may have pointed a load balancer there on purpose,
   * so the client must then stop bypassing that load balancer.
   */
  recordOtherCluster(base: string): void {
    const { endpoints, fallback } = this.#options;
    if (!fallback || this.#hasNodeEndpoint || !endpoints.includes(base)) return;
    this.#isRedirected = true;
    this.#candidates = endpoints;
  }

  /** Returns the unused nodes if they are due for a probe, because all addresses in use have failed. */
  takeFallbacks(): string[] {
    if (!this.#options.fallback || this.#map === null || this.#isRedirected) return [];
    const nowMs = this.#options.nowMs();
    if (nowMs < this.#nextFallbackMs || !this.#candidates.every((base) => this.#failing.has(base))) return [];
    this.#nextFallbackMs = nowMs + FALLBACK_GAP_MS;
    return [...this.#map.nodes.values()].filter((base) => !this.#candidates.includes(base));
  }

  /** Uses a node that has responded to the probe, for as long as the map lists it. */
  addFallback(base: string): void {
    if (!this.#isRedirected) this.#candidates = [...new Set([...this.#candidates, base])];
  }

  /**
   * Records an attempt that its caller aborted. One early abort says nothing about a node, but a caller that always
   * aborts early must still get away from a hung one. The waits therefore add up, counting overlapping ones once.
   */
  recordAbort(base: string, slot: number | null, sentMs: number): void {
    const nowMs = this.#options.nowMs();
    const earlier = this.#silences.get(base) ?? { waitedMs: 0, untilMs: sentMs };
    const waitedMs = earlier.waitedMs + nowMs - Math.max(sentMs, earlier.untilMs);
    this.#silences.set(base, { waitedMs: waitedMs < SILENCE_MS ? waitedMs : 0, untilMs: nowMs });
    if (waitedMs >= SILENCE_MS) this.recordFailure(base, slot, 'suspect');
  }

  /** Returns the suspects that are due for a probe, and schedules their next one. */
  takeSuspects(): string[] {
    const due: string[] = [];
    for (const [base, penalty] of this.#penalties) {
      if (!penalty.isSuspect || penalty.untilMs > this.#options.nowMs()) continue;
      penalty.untilMs = this.#options.nowMs() + penaltyAfter(penalty.failures++);
      due.push(base);
    }
    return due;
  }

  /** Makes a suspect usable again. Keeps its failure count: a node can answer probes and still fail requests. */
  clearSuspicion(base: string): void {
    const penalty = this.#penalties.get(base);
    if (penalty?.isSuspect) this.#penalties.set(base, { ...penalty, untilMs: 0, isSuspect: false });
  }

  /** Applies an ownership hint. An unknown shard is ignored: it comes with a new epoch, which triggers a refresh. */
  setOwner(slot: number, shard: string): void {
    const map = this.#map;
    if (map === null || this.shardOf(slot) === shard) return;
    const index = map.shards.indexOf(shard);
    if (index >= 0) map.owners[slot] = index;
  }

  setLeader(shard: string, leader: string): void {
    const known = this.#leaders.get(shard);
    if (known?.node === leader) return;
    this.#leaders.set(shard, { node: leader });
    // Only the map names the leader's worker.
    if (known?.worker !== undefined) this.#isStale = true;
  }

  /** Returns true if the caller should fetch the cluster view now. Limited to twice a second. */
  takeRefresh(): boolean {
    if (!this.#options.direct && !this.#mapRequired) return false;
    const nowMs = this.#options.nowMs();
    if (nowMs - this.#refreshedMs < REFRESH_GAP_MS) return false;
    const map = this.#map;
    const due =
      map === null
        ? this.#newestEpoch >= 0 || this.#mapRequired
        : map.epoch < this.#newestEpoch || this.#isStale || nowMs - map.atMs > REFRESH_AFTER_MS;
    if (due) this.#refreshedMs = nowMs;
    return due;
  }

  /** Caches a cluster view unless it is older than the current one. */
  update(view: RoutingView): void {
    if (!this.#options.direct && !this.#mapRequired) return;
    if (this.#map !== null && view.epoch < this.#map.epoch) return;
    const owners = new Uint16Array(SLOT_COUNT).fill(UNOWNED);
    this.#leaders.clear();
    view.shards.forEach((shard, index) => {
      const parsed = parseSlots(shard.slots);
      for (const [first, last] of parsed.ok ? parsed.slots : []) owners.fill(index, first, last + 1);
      if (shard.leader !== null) this.#leaders.set(shard.id, { node: shard.leader, worker: shard.leader_worker });
    });
    // Use HTTPS if the nodes have TLS, even if the endpoint (perhaps a local proxy) does not. Never downgrade.
    const scheme = view.tls ? 'https://' : this.#scheme;
    const nodes = new Map(view.nodes.map((node) => [node.id, `${scheme}${node.http}`] as const));
    this.#map = {
      epoch: view.epoch,
      owners,
      shards: view.shards.map((shard) => shard.id),
      nodes,
      atMs: this.#options.nowMs(),
    };
    this.#isStale = false;
    const { endpoints, direct } = this.#options;
    const advertised = [...nodes.values()];
    this.#hasNodeEndpoint ||= endpoints.some((base) => advertised.includes(base));
    const used = direct ? advertised : this.#candidates.filter((base) => advertised.includes(base));
    this.#candidates = [...new Set([...endpoints, ...used])];
    for (const byAddress of [this.#penalties, this.#silences, this.#failing]) {
      for (const base of byAddress.keys()) if (!this.#candidates.includes(base)) byAddress.delete(base);
    }
  }
}
