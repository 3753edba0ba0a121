/**
 * Lets an optimistic commit succeed on keys that several writers compete for. Such a commit works in *rounds*: it reads
 * its keys, computes its writes, and commits them only if the keys are unchanged. The node that leads a key's shard has
 * the shortest rounds, so it would win every race, and commands on the other nodes would starve.
 *
 * After a conflict, a commit therefore *reserves* its keys before it reads: their leaders delay other writes until the
 * commit has ended. Only progress depends on that, since the commit still compares revisions. See docs/design/redis.md.
 */
import type { Idempotency, RequestContext } from '../../api/index.ts';
import { type Bytes, toBuffer } from '../protocol/reply.ts';
import type { JobQueue } from './jobs.ts';
import type { RecentKeys } from './recent-keys.ts';
import { isScriptUse, mayBeSlow, type Step } from './step.ts';
import type { Store } from './store.ts';

/**
 * A reservation normally ends with its commit. In case the node stalls first, the reservation also expires after
 * `rounds` times the duration of the last round, within these bounds.
 */
const RESERVED_FOR = { rounds: 3, minMs: 100, maxMs: 2_000 } as const;
/** A reservation on all shards lasts longer, because it first waits for the transactions queued for its keys. */
const MIN_MS_ON_ALL_SHARDS = 500;
/**
 * A reservation normally goes only to the leaders of its keys, and so misses the transactions that other shards
 * coordinate. After this many conflicts, those may be the cause, so the reservation goes to all shards.
 */
const CONFLICTS_BEFORE_ALL_SHARDS = 3;

/** Returns the SHA-1 of each script. In `hotKeys`, the SHA-1 stands for the keys that a script does not declare. */
export const scriptsOf = (steps: readonly Step[]): string[] =>
  steps.flatMap(({ scripts }) => scripts.filter(isScriptUse).map(({ script }) => script.sha));

export interface ContentionServices {
  readonly store: Store;
  /** The keys on which this node has recently met other writers. A commit reserves them without failing first. */
  readonly hotKeys: RecentKeys;
  /**
   * Keys that MULTI blocks are writing in transactions across shards, against which an unreserved commit would lose
   * every race. See `DirectBlocks`.
   */
  readonly scatteredKeys: RecentKeys;
}

/** The conflicts of one optimistic commit, and the keys that it has reserved to avoid a further conflict. */
export class Contention {
  readonly #services: ContentionServices;
  readonly #jobs: JobQueue;
  #conflicts = 0;
  #reserved: { readonly idempotency: Idempotency; readonly release: () => void } | null = null;
  /**
   * How long a reservation is expected to be needed: the duration of the last round that tried to commit, plus any
   * later rounds that ended before a commit.
   */
  roundMs = 0;

  constructor(services: ContentionServices, jobs: JobQueue) {
    this.#jobs = jobs;
    this.#services = services;
  }

  get hasConflicted(): boolean {
    return this.#conflicts > 0;
  }

  /** True if the next round should reserve the keys that it is about to read. */
  shouldReserve(names: readonly Bytes[], steps: readonly Step[]): boolean {
    const { hotKeys, scatteredKeys } = this.#services;
    if (this.#reserved !== null || !(hotKeys.includesAny(names) || scatteredKeys.includesAny(names))) return false;
    if (steps.every(({ isReadOnly }) => isReadOnly)) return false;
    // A script that may be slow may also never end, and its reservations would delay other writers for nothing. So it
    // reserves keys only after a conflict, which shows that it has run to its end.
    return this.#conflicts > 0 || !steps.every(mayBeSlow);
  }

  /** Resolves once the keys are reserved. Call `release` afterwards. */
  async reserve(names: readonly Bytes[], context: RequestContext): Promise<void> {
    const { rounds, minMs, maxMs } = RESERVED_FOR;
    const idempotency = this.#services.store.nextIdempotency();
    const isOnAllShards =
      this.#conflicts >= CONFLICTS_BEFORE_ALL_SHARDS || this.#services.scatteredKeys.includesAny(names);
    const durationMs = Math.min(maxMs, Math.max(isOnAllShards ? MIN_MS_ON_ALL_SHARDS : minMs, rounds * this.roundMs));
    const request = { keys: names.map(toBuffer), idempotencyKey: idempotency.key, durationMs, isOnAllShards };
    const { hasWaited, release } = await this.#services.store.kv.reserve(request, context);
    this.#reserved = { idempotency, release };
    // Reservations prevent conflicts, so having to wait for another reservation is the only sign that the keys are hot.
    if (hasWaited) this.#markHot(names);
  }

  /** Returns the idempotency key for the commit. Leaders let the write with this key pass the reservation. */
  idempotency(): Idempotency {
    return this.#reserved?.idempotency ?? this.#services.store.nextIdempotency();
  }

  onConflict(names: readonly Bytes[]): void {
    this.#conflicts++;
    this.#markHot(names);
  }

  #markHot(names: readonly Bytes[]): void {
    this.#services.hotKeys.add(names);
    if (names.some((name) => !this.#jobs.names.has(name))) this.#services.hotKeys.add(scriptsOf(this.#jobs.steps));
  }

  release(): void {
    this.#reserved?.release();
    this.#reserved = null;
  }
}
