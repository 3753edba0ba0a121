/**
 * Decides how soon a follower needs to apply entries. Most of the time nothing uses its state, so it can do without
 * commit notices, and apply many entries in one round with one read from the engine. See docs/design/raft.md.
 */
import { type Entry, EntryKind, NO_REPLICA, type RaftCore } from '../../core/index.js';
import type { StateMachine } from '../../ports.js';
import { TICKS_PER_HEARTBEAT } from '../context/environment.js';

/** How long a use of the state has an effect. Longer than any poll that relies on it. */
const DEMAND_MS = 10_000;
/** Bounds the postponed work, which the first read or a new leader has to wait for. */
const MAX_POSTPONED = { entries: 32, bytes: 16 * 1024 };

export class ApplyDemand {
  readonly #core: RaftCore;
  readonly #demandTicks: number;
  #now = 0;
  /** The ticks until which entries are applied without delay, and commit notices are wanted. */
  #readUntil = 0;
  #currentUntil = 0;
  /** Entries up to this index are applied as soon as they are committed. */
  #dueIndex = 0;
  #postponedBytes = 0;
  #appendedAt = 0;

  constructor(core: RaftCore, heartbeatMs: number) {
    this.#core = core;
    this.#demandTicks = Math.ceil((DEMAND_MS / heartbeatMs) * TICKS_PER_HEARTBEAT);
    this.endBatch(core.lastIndex);
  }

  /** True if neither the committed entries nor their rows are needed yet. */
  get mayPostpone(): boolean {
    const core = this.#core;
    const isUnused = core.role === 'follower' && core.leader !== NO_REPLICA && this.#now >= this.#readUntil;
    return isUnused && core.appliedIndex >= this.#dueIndex;
  }

  /** Makes the entries up to `index` due. */
  endBatch(index: number): void {
    this.#dueIndex = Math.max(this.#dueIndex, index);
    this.#postponedBytes = 0;
  }

  onAppended(entries: readonly Entry[], machine: StateMachine): void {
    for (const { index, kind, data } of entries) {
      this.#appendedAt = this.#now;
      this.#postponedBytes += data.length;
      const isFull = index - this.#dueIndex >= MAX_POSTPONED.entries || this.#postponedBytes >= MAX_POSTPONED.bytes;
      if (isFull || kind !== EntryKind.Command || machine.mayApplyLate?.(data) !== true) this.endBatch(index);
    }
  }

  onRead(): void {
    this.#readUntil = this.#now + this.#demandTicks;
  }

  /** See `Replica.keepCurrent`. Returns false if an earlier call is still in effect. */
  keepCurrent(): boolean {
    const isNew = this.#now >= this.#currentUntil;
    this.#currentUntil = this.#readUntil = this.#now + this.#demandTicks;
    this.#core.deferCommits(false);
    return isNew;
  }

  /** Returns true if entries have become due, because no more are arriving. */
  tick(): boolean {
    const core = this.#core;
    const hasEnded = this.#appendedAt < this.#now++ && core.commit > this.#dueIndex;
    if (hasEnded) this.endBatch(core.commit);
    core.deferCommits(this.#now >= this.#currentUntil);
    return hasEnded;
  }
}
