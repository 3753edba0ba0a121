/**
 * Applies committed entries to the state machine in rounds. Every replica applies each entry once and in index order,
 * which is what keeps their states equal (dissertation section 3.6.3).
 *
 * Each round's rows are written atomically with the applied index (section 3.8). If a crash could separate the two, a
 * restart would apply an entry twice or skip it. Proposals complete at the end of their round, without waiting for the
 * engine: their entries are durable in the log, and are applied again if a crash loses the rows.
 */
import { type Entry, EntryKind, index } from '../../core/index.ts';
import type { Fork, StateEngine } from '../../ports.ts';
import { asError } from '../context/corruption.ts';
import type { ReplicaContext } from '../context/replica-context.ts';
import { ApplyQueue } from './apply-queue.ts';
import type { OpenState } from './open-state.ts';
import type { PendingProposals } from './pending-proposals.ts';
import { type TermHistory, withEntry } from './term-history.ts';

/** The most entries in one round. An expensive entry counts as several (see `StateMachine.weigh`). */
const ROUND_ENTRIES = 1024;
const ROUND_BYTES = 4 * 1024 * 1024;
/** In the statistics, a round counts as one step per this many entries, so that catching up does not look slow. */
const STEP_ENTRIES = 64;
/** Heap that an entry takes until it is applied, besides its payload. */
const ENTRY_OBJECT_BYTES = 200;
const BACKLOG_BYTES = { min: 1024 * 1024, max: 8 * 1024 * 1024 };

export class Applier {
  readonly #context: ReplicaContext;
  readonly #proposals: PendingProposals;
  readonly #queue = new ApplyQueue();
  #state: OpenState;
  /** The state whose machine is preparing for the next entry. A snapshot may replace it meanwhile. */
  #preparing: OpenState | null = null;
  #prefetchedIndex = 0;
  /** The last entry that has been prefetched a second time. */
  #refetchedIndex = 0;
  /** When the next entry began to wait for the engine. */
  #blockedMs: number | null = null;
  /** As of the last applied entry. */
  #terms: TermHistory;

  constructor(context: ReplicaContext, proposals: PendingProposals, state: OpenState) {
    this.#context = context;
    this.#proposals = proposals;
    this.#state = state;
    this.#terms = state.rows.written.terms ?? [];
  }

  get terms(): TermHistory {
    return this.#terms;
  }

  get state(): OpenState {
    return this.#state;
  }

  /** True if the backlog of committed entries exceeds its limit. */
  get overloaded(): boolean {
    return this.#queue.bytes > this.#context.environment.settings.maxUncommittedBytes;
  }

  /** True if enough is queued to keep the machine busy. The limit shrinks while the logs are short of memory. */
  get backlogged(): boolean {
    const { snapshotLogBytes } = this.#context.environment.settings;
    const limitBytes = Math.max(BACKLOG_BYTES.min, Math.min(BACKLOG_BYTES.max, snapshotLogBytes));
    return this.#queue.bytes + ENTRY_OBJECT_BYTES * this.#queue.length > limitBytes;
  }

  /** Loads the rows of new log entries while they are being synced and replicated. */
  appended(entries: readonly Entry[]): void {
    const first = entries[0];
    if (first === undefined) return;
    // After a change of leader, the entries may replace others.
    this.#prefetchedIndex = Math.min(this.#prefetchedIndex, first.index - 1);
    // These rows would be evicted before their use, and their loads would delay those that are needed first.
    if (this.#queue.bytes > ROUND_BYTES) return;
    const { core } = this.#context;
    const next = Math.max(this.#prefetchedIndex, core.appliedIndex) + 1;
    if (next === first.index) this.#prefetch(entries);
    else if (first.index <= core.appliedIndex + ROUND_ENTRIES)
      this.#prefetch(core.entriesFrom(index(next), ROUND_BYTES));
  }

  /** Loads rows at most one round ahead of the applied index. Rows loaded earlier might be evicted before use. */
  #prefetch(entries: readonly Entry[]): void {
    const lastIndex = this.#context.core.appliedIndex + ROUND_ENTRIES;
    for (const entry of entries) {
      if (entry.index > lastIndex) return;
      if (entry.index <= this.#prefetchedIndex) continue;
      this.#prefetchedIndex = entry.index;
      if (entry.kind === EntryKind.Command) this.#state.machine.prefetch?.(entry);
    }
  }

  /**
   * Large rows push each other out of the cache within a second. If the entries then loaded theirs one at a time, a busy
   * node would apply one entry in each turn of its event loop, and fall ever further behind.
   */
  #prefetchAgain(entries: readonly Entry[]): void {
    if (entries[0]!.index <= this.#refetchedIndex) return;
    this.#refetchedIndex = entries.at(-1)!.index;
    for (const entry of entries.slice(1)) if (entry.kind === EntryKind.Command) this.#state.machine.prefetch?.(entry);
  }

  push(committed: readonly Entry[]): void {
    this.#queue.push(committed);
  }

  /** Drops queued entries that a snapshot supersedes. */
  clear(): void {
    this.#queue.clear();
    this.#blockedMs = null;
  }

  /** Replaces the active state and returns the previous one. */
  switchTo(state: OpenState): OpenState {
    const old = this.#state;
    this.#state = state;
    this.#terms = state.rows.written.terms ?? [];
    return old;
  }

  /** Reports an engine failure, unless that engine is not the active one. */
  engineFailed(engine: StateEngine, error: Error): void {
    if (engine === this.#state.rows.engine) this.#context.lifecycle.engineFailed(error);
  }

  /**
   * Applies a bounded number of entries, so that a large backlog does not block the node's other replicas. Returns
   * false if applying is paused until the engine catches up.
   */
  apply(): boolean {
    if (this.#queue.empty || this.#isWaiting) return true;
    const { rows } = this.#state;
    if (rows.saturated) {
      // Under a bulk load the replicas delay their writes in turn, which does not make any of them a slow node.
      if (!rows.engine.delaysWrites) this.#blockedMs ??= this.#context.environment.clock.monotonicMs();
      rows.onDrained(this.#context.schedule);
      return false;
    }
    const entries = this.#queue.take(ROUND_ENTRIES, ROUND_BYTES, this.#weigh);
    this.#prefetch(entries);
    let from = 0;
    while (from < entries.length && !rows.saturated && !this.#isWaiting) from = this.#applyRound(entries, from);
    if (from < entries.length) this.#queue.putBack(entries.slice(from));
    if (this.#isWaiting) this.#prefetchAgain(entries.slice(from));
    if (!this.#queue.empty && !this.#isWaiting) this.#context.schedule();
    return true;
  }

  readonly #weigh = ({ kind, data }: Entry): number =>
    (kind === EntryKind.Command ? this.#state.machine.weigh?.(data) : undefined) ?? 1;

  /**
   * Offers the fork when the engine contains exactly the entries up to this one. Requesting a view ends the engine
   * batch here, and its callback runs before the next batch is written.
   */
  #offerOnceWritten(fork: Fork): void {
    const { environment, group } = this.#context;
    this.#state.rows.view((snapshot) => {
      if (snapshot === null) return;
      snapshot.close().catch(() => undefined);
      environment.offerFork(group, fork);
    });
  }

  get #isWaiting(): boolean {
    return this.#preparing === this.#state;
  }

  /** Returns false, and pauses applying, if the machine has local work to finish before `entry`. */
  #prepare(entry: Entry): boolean {
    const state = this.#state;
    const work = state.machine.prepare?.(entry) ?? null;
    if (work === null) return true;
    this.#preparing = state;
    this.#blockedMs = this.#context.environment.clock.monotonicMs();
    work.then(
      () => {
        if (this.#preparing === state) this.#preparing = null;
        this.#context.schedule();
      },
      (error: unknown) => this.engineFailed(state.rows.engine, asError(error)),
    );
    return false;
  }

  /**
   * Applies one round and returns where the next begins. An entry ends its round if it requests a view or fills the
   * write buffer, which even small entries can do by rewriting large rows.
   */
  #applyRound(entries: readonly Entry[], from: number): number {
    const { core, environment } = this.#context;
    const startMs = environment.clock.monotonicMs();
    environment.stats.delays.applyWaitMs += startMs - (this.#blockedMs ?? startMs);
    this.#blockedMs = null;
    const { rows, machine } = this.#state;
    const results: unknown[] = [];
    // Results can be far larger than their entries, so a replica that is catching up must not collect them.
    const isAwaited = this.#proposals.size > 0;
    let to = from;
    let previousTerm: number = core.termAt(core.appliedIndex) ?? 0;
    while (to < entries.length && !rows.viewRequested && !rows.saturated) {
      const entry = entries[to]!;
      if (entry.kind === EntryKind.Command && !this.#prepare(entry)) break;
      to++;
      this.#terms = withEntry(this.#terms, previousTerm, entry);
      previousTerm = entry.term;
      const result = entry.kind === EntryKind.Command ? machine.apply(entry, isAwaited) : undefined;
      if (isAwaited) results.push(result);
      const fork = machine.takeFork?.();
      if (fork) this.#offerOnceWritten(fork);
    }
    if (to === from) return to;
    const last = entries[to - 1]!;
    machine.endRound();
    // Membership changes take effect in this call, so `core.conf` must be read after it. Otherwise a restart would
    // resume after a change, but with the configuration from before it.
    core.applied(last.index);
    rows.endRound({ index: last.index, term: last.term, conf: core.conf, terms: this.#terms });
    environment.stats.applies.record(environment.clock.monotonicMs() - startMs);
    environment.stats.delays.applySteps += Math.ceil((to - from) / STEP_ENTRIES);
    for (let i = from; i < to; i++) {
      const entry = entries[i]!;
      this.#proposals.committed(entry.index, entry.term, results[i - from]);
    }
    return to;
  }
}
