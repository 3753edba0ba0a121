/** Polls all nodes for the shard map and leaders. Ignores older epochs and terms, which partitioned nodes report. */

import { NO_SLOTS, parseSlots, type SlotRanges } from '../../../shardctrl/index.ts';
import { withoutLogin } from '../../api/text/url.ts';
import type { ClusterView } from '../../client/index.ts';
import { jsonOf, rawRequest } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import type { Journal } from './journal.ts';

const INTERVAL_MS = 1_000;
const REQUEST_TIMEOUT_MS = 1_000;
/** Below the request timeout, so that a node waiting on an unreachable peer still responds. */
const SERVER_TIMEOUT_MS = 700;

/** A client that a fault has cut off may meet the effects of a full disk this long afterwards. */
const RECENT_MS = 60_000;

/** A node that has given up a replica for lack of space counts until it has the replica again, which can take minutes. */
const isShortOfSpace = ({ findings = [], nodes, rebuilds }: ClusterView): boolean =>
  findings.some(({ code }) => code === 'disk_low') ||
  nodes.some(({ problems = [] }) => problems.some(({ cause }) => cause === 'disk_full')) ||
  rebuilds.some(({ cause }) => cause.includes('out of disk space'));

/** Returns null on any failure. */
async function viewOf(endpoint: string): Promise<ClusterView | null> {
  try {
    const response = await rawRequest(endpoint, `/v1/cluster?timeout=${SERVER_TIMEOUT_MS}ms`, {
      timeoutMs: REQUEST_TIMEOUT_MS,
    });
    return response.status === 200 ? jsonOf<ClusterView>(response) : null;
  } catch {
    return null;
  }
}

export interface MonitoredShard {
  readonly id: string;
  /** `0-8191,9000` */
  readonly slots: string;
}

/** Parses slots as the API writes them. Throws if they are malformed. */
export function slotsOfShard({ slots }: Pick<MonitoredShard, 'slots'>): SlotRanges {
  if (slots === '') return NO_SLOTS;
  const parsed = parseSlots(slots);
  if (!parsed.ok) throw new Error(`invalid slots: ${parsed.detail}`);
  return parsed.slots;
}

type GroupState = Pick<ClusterView['shards'][number], 'id' | 'leader' | 'term'>;

const groupsOf = (view: ClusterView): GroupState[] => [{ id: 'controller', ...view.controller }, ...view.shards];

export class ClusterMonitor {
  /** The endpoints that have not answered the last poll. */
  silent: readonly string[] = [];
  /** How a node has described the cluster in the last poll. */
  health = '';
  /** True once an endpoint has not answered, or a node has been reported as unhealthy. */
  hasSeenFailure = false;
  /** Called with every status that a node returns. */
  onView: ((view: ClusterView) => void) | undefined;
  readonly #endpoints: readonly string[];
  readonly #journal: Journal;
  readonly #stop = new AbortController();
  readonly #terms = new Map<string, { leader: string | null; term: number }>();
  #epoch = 0;
  #shortOfSpaceMs = Number.NEGATIVE_INFINITY;
  #view: ClusterView | null = null;
  #shards: readonly MonitoredShard[] = [];
  #running: Promise<void> = Promise.resolve();

  constructor(endpoints: readonly string[], journal: Journal) {
    this.#endpoints = endpoints;
    this.#journal = journal;
  }

  /** Shards that own slots in the latest map. */
  get shards(): readonly MonitoredShard[] {
    return this.#shards;
  }

  get epoch(): number {
    return this.#epoch;
  }

  /** The last view received at the highest epoch. Health fields reflect only the reporting node. */
  get view(): ClusterView | null {
    return this.#view;
  }

  /** True if a node is short of disk space, or was within the last minute. Shards then keep little change history. */
  get wasShortOfSpace(): boolean {
    return this.#journal.now() < this.#shortOfSpaceMs + RECENT_MS;
  }

  noteShortOfSpace(): void {
    this.#shortOfSpaceMs = this.#journal.now();
  }

  /** Nodes that lead the controller or a shard. */
  get leaders(): readonly string[] {
    return [...this.#terms.values()].flatMap(({ leader }) => (leader === null ? [] : [leader]));
  }

  /** Returns the last known leader of a shard or of `controller`, or null. */
  leaderOf(group: string): string | null {
    return this.#terms.get(group)?.leader ?? null;
  }

  /** Polls once, then continues in the background. Throws if no node returns a map. */
  async start(): Promise<void> {
    await this.refresh();
    this.#running = this.#loop();
    if (this.#shards.length === 0) throw new Error(`no shard map from ${this.#endpoints.map(withoutLogin).join(', ')}`);
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  async #loop(): Promise<void> {
    while (!this.#stop.signal.aborted) {
      await sleep(INTERVAL_MS, this.#stop.signal);
      await this.refresh();
      if (this.#view !== null && isShortOfSpace(this.#view)) this.noteShortOfSpace();
    }
  }

  /** Polls all nodes now. */
  async refresh(): Promise<void> {
    const views = await Promise.all(
      this.#endpoints.map(async (endpoint) => {
        const view = await viewOf(endpoint);
        if (view !== null) this.#update(view);
        return view;
      }),
    );
    this.health = views.find((view) => view !== null)?.health ?? 'no node reports the state of the cluster';
    this.silent = this.#endpoints.filter((_, i) => views[i] === null);
    this.hasSeenFailure ||= views.some((view) => view?.nodes.some(({ state }) => state !== 'healthy') ?? true);
    // A leader that no node confirms is dead or cut off, or its shard has retired.
    const reports = views.flatMap((view) => (view === null ? [] : groupsOf(view)));
    for (const [group, known] of this.#terms) {
      const confirms = ({ id, leader, term }: GroupState) => id === group && leader !== null && term === known.term;
      if (known.leader !== null && !reports.some(confirms)) this.#setLeader(group, null, known.term);
    }
  }

  #update(view: ClusterView): void {
    this.onView?.(view);
    if (view.epoch < this.#epoch) return;
    this.#view = view;
    const atMs = this.#journal.now();
    if (view.epoch > this.#epoch) {
      this.#epoch = view.epoch;
      this.#shards = view.shards.filter((shard) => shard.slot_count > 0).map(({ id, slots }) => ({ id, slots }));
      this.#journal.epochs.push({ atMs, epoch: view.epoch, shards: this.#shards.map(({ id }) => id) });
    }
    for (const { id, leader, term } of groupsOf(view)) this.#recordLeader(id, leader, term);
  }

  #recordLeader(group: string, leader: string | null, term: number | null): void {
    const known = this.#terms.get(group) ?? { leader: null, term: -1 };
    // Keep a known leader when another node reports none for the same term.
    if (term === null || term < known.term || (term === known.term && leader === null)) return;
    if (term === known.term && leader === known.leader) return;
    this.#setLeader(group, leader, term);
  }

  #setLeader(group: string, leader: string | null, term: number): void {
    this.#terms.set(group, { leader, term });
    this.#journal.leaders.push({ atMs: this.#journal.now(), group, leader, term });
  }
}
