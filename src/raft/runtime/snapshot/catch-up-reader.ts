/** Reads retained entries from disk and passes them to the core, for followers that are behind its log in memory. */
import { entryBytes, type Progress, type ReplicaId } from '../../core/index.ts';
import { asError } from '../context/corruption.ts';
import type { ReplicaContext } from '../context/replica-context.ts';
import type { CatchUpTracker } from './catch-up-tracker.ts';

/** The most that all followers served from a node's disk may have in flight together. */
const WINDOW_BYTES = 4 * 1024 * 1024;
/** However many there are, each gets this share of that window. */
const MIN_SHARE = 1 / 64;

export class CatchUpReader {
  readonly #context: ReplicaContext;
  readonly #tracker: CatchUpTracker;
  readonly #served: Map<CatchUpReader, number>;
  readonly #reading = new Set<ReplicaId>();
  /** Bytes of the log to read per byte of this group's entries, which lie between those of other groups. */
  #readFactor = 1;

  /** @param served The number of followers that each reader of the node is serving. */
  constructor(context: ReplicaContext, tracker: CatchUpTracker, served: Map<CatchUpReader, number>) {
    this.#context = context;
    this.#tracker = tracker;
    this.#served = served;
  }

  /** Starts a read for each follower whose window is at most half full. */
  run(): void {
    const { core, environment } = this.#context;
    if (core.firstRetainedIndex === core.firstIndex) return this.stop();
    const isServed = ({ state, next }: Progress): boolean =>
      state === 'replicate' && next >= core.firstRetainedIndex && next < core.firstIndex;
    const followers = core.status().progress.filter(isServed);
    if (followers.length === 0) return this.stop();
    this.#served.set(this, followers.length);
    const { maxInflightBytes, maxInflightMessages } = environment.settings;
    const totalBytes = Math.min(WINDOW_BYTES, maxInflightBytes);
    const count = this.#served.values().reduce((sum, each) => sum + each);
    const windowBytes = totalBytes * Math.max(MIN_SHARE, 1 / count);
    for (const follower of followers) {
      const { id, inflightBytes, inflightMessages } = follower;
      if (this.#reading.has(id) || 2 * inflightBytes > windowBytes || inflightMessages >= maxInflightMessages) continue;
      void this.#read(follower, Math.min(totalBytes, this.#readFactor * (windowBytes - inflightBytes)), windowBytes);
    }
  }

  async #read({ id, next }: Progress, maxBytes: number, windowBytes: number): Promise<void> {
    const { core, environment, group, lifecycle, schedule } = this.#context;
    const { term } = core;
    this.#reading.add(id);
    const entries = await environment.log.readRetained(group, next, maxBytes);
    this.#reading.delete(id);
    if (!lifecycle.active) return;
    schedule();
    if (core.term !== term || next < core.firstRetainedIndex) return;
    try {
      if (entries.length === 0) return this.#tracker.entriesLost();
      this.#readFactor = Math.max(1, maxBytes / entries.reduce((sum, entry) => sum + entryBytes(entry), 0));
      core.sendRetained(id, entries, windowBytes);
    } catch (error) {
      lifecycle.markFailed(asError(error));
    }
  }

  /** Gives up this reader's share of the window. */
  stop(): void {
    if (this.#served.size > 0) this.#served.delete(this);
  }
}
