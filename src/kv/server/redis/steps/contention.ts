/**
 * Reserves keys that several writers compete for. Otherwise the node that leads a key would win every race for it,
 * because its rounds are the shortest, and steps on other nodes would starve. See docs/design/redis.md.
 */
import type { Idempotency, RequestContext } from '../../../api/index.js';
import { type Bytes, toBuffer } from '../protocol/reply.js';
import type { JobQueue } from './jobs.js';
import { isScriptUse, mayBeSlow, type Step } from './step.js';
import type { Store } from './store.js';

const HOT_MS = 1_000;
const MAX_HOT_KEYS = 4_096;
/** Keys are normally released after the commit, and otherwise after this many times the duration of the last round. */
const RESERVED_FOR = { rounds: 3, minMs: 100, maxMs: 2_000 } as const;
/** On all shards, a reservation first waits for the transactions that are queued for its keys. */
const MIN_MS_ON_ALL_SHARDS = 500;
/** After this many conflicts, the cause may be transactions that other shards coordinate, so those are delayed too. */
const CONFLICTS_BEFORE_ALL_SHARDS = 3;

/** Returns the SHA-1 of the steps' scripts. In `HotKeys`, that stands for the keys that a script does not declare. */
export const scriptsOf = (steps: readonly Step[]): string[] =>
  steps.flatMap(({ scripts }) => scripts.filter(isScriptUse).map(({ script }) => script.sha));

/** The keys on which this node has recently met other writers. The next step reserves them instead of failing first. */
export class HotKeys {
  readonly #monotonicMs: () => number;
  readonly #hotMs: number;
  /** The monotonic time until which each key counts as hot, earliest first. */
  readonly #untilMs = new Map<Bytes, number>();

  constructor(monotonicMs: () => number, hotMs = HOT_MS) {
    this.#hotMs = hotMs;
    this.#monotonicMs = monotonicMs;
  }

  add(names: readonly Bytes[]): void {
    this.#prune();
    const untilMs = this.#monotonicMs() + this.#hotMs;
    for (const name of names) {
      this.#untilMs.delete(name);
      this.#untilMs.set(name, untilMs);
    }
  }

  includesAny(names: readonly Bytes[]): boolean {
    this.#prune();
    return names.some((name) => this.#untilMs.has(name));
  }

  #prune(): void {
    const nowMs = this.#monotonicMs();
    for (const [name, untilMs] of this.#untilMs) {
      if (untilMs > nowMs && this.#untilMs.size <= MAX_HOT_KEYS) break;
      this.#untilMs.delete(name);
    }
  }
}

export interface ContentionServices {
  readonly store: Store;
  readonly hotKeys: HotKeys;
  /** See `DirectBlocks`. */
  readonly scatteredKeys: HotKeys;
}

/** The conflicts of one optimistic commit, and the keys that it has reserved to avoid another. */
export class Contention {
  readonly #services: ContentionServices;
  readonly #jobs: JobQueue;
  #conflicts = 0;
  #reserved: { readonly idempotency: Idempotency; readonly release: () => void } | null = null;
  /** The duration of the last round that tried to commit, and of those since. */
  roundMs = 0;

  constructor(services: ContentionServices, jobs: JobQueue) {
    this.#jobs = jobs;
    this.#services = services;
  }

  get hasConflicted(): boolean {
    return this.#conflicts > 0;
  }

  shouldReserve(names: readonly Bytes[], steps: readonly Step[]): boolean {
    const { hotKeys, scatteredKeys } = this.#services;
    if (this.#reserved !== null || !(hotKeys.includesAny(names) || scatteredKeys.includesAny(names))) return false;
    if (steps.every(({ isReadOnly }) => isReadOnly)) return false;
    // A slow script may never end, so it may delay other writers only after it has run to its end and lost a race.
    return this.#conflicts > 0 || !steps.every(mayBeSlow);
  }

  async reserve(names: readonly Bytes[], context: RequestContext): Promise<void> {
    const { rounds, minMs, maxMs } = RESERVED_FOR;
    const idempotency = this.#services.store.nextIdempotency();
    const isOnAllShards =
      this.#conflicts >= CONFLICTS_BEFORE_ALL_SHARDS || this.#services.scatteredKeys.includesAny(names);
    const durationMs = Math.min(maxMs, Math.max(isOnAllShards ? MIN_MS_ON_ALL_SHARDS : minMs, rounds * this.roundMs));
    const request = { keys: names.map(toBuffer), idempotencyKey: idempotency.key, durationMs, isOnAllShards };
    const { hasWaited, release } = await this.#services.store.kv.reserve(request, context);
    this.#reserved = { idempotency, release };
    if (hasWaited) this.#markHot(names);
  }

  /** Returns the idempotency key for the commit. Leaders recognize by it the write that the keys are reserved for. */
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
