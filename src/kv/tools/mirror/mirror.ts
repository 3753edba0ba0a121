/** Replicates a key prefix to another cluster, one way and asynchronously. See docs/operators/mirror.md. */
import { childController, sleep } from '../../client/abort.js';
import { hasCode, isTransient } from '../../client/errors.js';
import type { QuorateClient } from '../../client/index.js';
import type { ChangeSet } from './change-set.js';
import { type Checkpoint, checkpointKey, type MirrorStatus, statusOf } from './checkpoint.js';
import { comparePage } from './compare-page.js';
import { Destination, RESET_HINT } from './destination.js';
import { openCursor, SourceFeed, type SourceOptions } from './source-feed.js';

const RETRY_MS = 1_000;

export interface MirrorOptions extends SourceOptions {
  readonly destination: QuorateClient;
  /** Unique to this process. */
  readonly id: string;
  /** Stop when the destination has every change that was acknowledged before the start. */
  readonly once: boolean;
}

export class Mirror {
  readonly #options: MirrorOptions;
  readonly #destination: Destination;
  #applied = 0;
  #leased = 0;
  #hasConnected = false;

  constructor(options: MirrorOptions) {
    this.#options = options;
    this.#destination = new Destination(options.destination, options.prefix, options.id);
  }

  /** `applied` counts the writes and deletions of this process, and `skipped_leased` the writes with a lease. */
  get status(): MirrorStatus & { readonly applied: number; readonly skipped_leased: number } {
    const status = statusOf(this.#destination.checkpoint, this.#options.clock.wallMs());
    return { ...status, applied: this.#applied, skipped_leased: this.#leased };
  }

  /**
   * Runs until `signal` aborts, and then rejects with its reason. Once it has reached both clusters, it waits out
   * their outages.
   * @throws Error if the destination has other data, was promoted or was taken over, or if a request is rejected
   */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, warn } = this.#options;
    for (;;) {
      const attempt = childController(signal);
      try {
        await this.#resume(attempt.signal);
        return await this.#replicate(attempt.signal);
      } catch (error) {
        if (!this.#hasConnected || !(isTransient(error) || hasCode(error, 'cursor_expired'))) throw error;
        warn(`${(error as Error).message}; retrying`);
      } finally {
        attempt.abort();
      }
      await sleep(clock, RETRY_MS, signal);
    }
  }

  /** Takes over the checkpoint, and starts a full copy unless the source can continue from its cursor. */
  async #resume(signal: AbortSignal): Promise<void> {
    const present = await openCursor(this.#options, signal);
    await this.#destination.load();
    this.#hasConnected = true;
    const { cursor } = this.#destination.checkpoint;
    const canResume = cursor !== null && (await this.#isRetained(cursor, signal));
    const fullCopy = { cursor: present, copy_from: this.#options.prefix.toString('base64') };
    await this.#destination.commit([], canResume ? {} : fullCopy);
    await this.#requireTwoClusters();
  }

  async #isRetained(cursor: string, signal: AbortSignal): Promise<boolean> {
    try {
      await openCursor(this.#options, signal, cursor);
      return true;
    } catch (error) {
      if (hasCode(error, 'invalid_argument')) throw new Error(`the checkpoint's cursor is invalid; ${RESET_HINT}`);
      if (!hasCode(error, 'cursor_expired')) throw error;
      this.#options.warn('the source no longer has the changes since the checkpoint; comparing all keys');
      return false;
    }
  }

  /** A mirror of a cluster into itself would copy its own writes forever. */
  async #requireTwoClusters(): Promise<void> {
    const { source, destination, prefix, id } = this.#options;
    const key = checkpointKey(prefix);
    const atSource = await source.get(key).catch((error) => {
      if (!hasCode(error, 'permission_denied')) throw error;
    });
    if (!atSource?.value.includes(id)) return;
    await destination.delete(key);
    throw new Error('the source and the destination are the same cluster');
  }

  /**
   * Alternates between changes and pages of the full copy, so that a long copy does not let the cursor expire.
   * Compare DBLog (Andreakis and Papapanagiotou, 2020). A page is read after all changes applied so far, and any change
   * that it misses is applied after it, so the last write of each key is the newest.
   */
  async #replicate(signal: AbortSignal): Promise<void> {
    const feed = new SourceFeed(this.#options, this.#destination.checkpoint.cursor!, signal);
    for (;;) {
      const { copy_from: copyFrom, complete_until_ms: earlierMs } = this.#destination.checkpoint;
      if (copyFrom === null) await feed.wait();
      const { changes, leased, cursor, completeUntilMs } = feed.take();
      this.#leased += leased;
      const hasAdvanced = copyFrom === null && completeUntilMs !== undefined;
      await this.#apply(changes, { cursor, complete_until_ms: hasAdvanced ? completeUntilMs : earlierMs });
      if (hasAdvanced && this.#options.once) return;
      if (copyFrom !== null && !changes.isFull) await this.#copyPage(Buffer.from(copyFrom, 'base64'));
    }
  }

  async #copyPage(start: Buffer): Promise<void> {
    const { changes, next, leased } = await comparePage(this.#options, start);
    this.#leased += leased;
    for (const set of changes) await this.#apply(set);
    await this.#destination.commit([], { copy_from: next?.toString('base64') ?? null });
  }

  async #apply(changes: ChangeSet, progress?: Partial<Checkpoint>): Promise<void> {
    await this.#destination.commit(changes, progress);
    this.#applied += changes.size;
  }
}
