/**
 * Where the runs of one `transact` call read. At first they read the present state, which the commit must validate. If a
 * function that only reads keeps meeting conflicts, its next run reads a snapshot, which needs no validation.
 */
import { boundedRange, commonPrefix, containsRange, prefixSuccessor, rangeOf } from '../../api/data/key-range.ts';
import type { KeyRange } from '../../api/index.ts';
import type { ClientContext } from '../context.ts';
import { QuorateError } from '../errors.ts';
import type { HeldSnapshot } from '../keys/held-snapshot.ts';
import { openSnapshot } from '../keys/ranges.ts';
import type { CallOptions } from '../types.ts';

/** A snapshot can delay writes, so a quick function first tries its luck a few times. */
const FALLBACK = { conflicts: 3, elapsedMs: 100 } as const;
/** Opening may take as long as the call has so far, within these bounds. Otherwise the function runs without. */
const OPENING_MS = { min: 500, max: 5_000 } as const;

/** Returns a prefix that all keys of the range have. */
export function prefixOf({ start, end }: KeyRange): Buffer {
  if (end === null) return Buffer.alloc(0);
  return prefixSuccessor(start)?.equals(end) ? start : commonPrefix(start, end);
}

export class ReadSource {
  readonly #context: ClientContext;
  readonly #options: CallOptions;
  readonly #startMs: number;
  /** The longest prefix of everything that the runs have read, or null before the first read. */
  #prefix: Buffer | null = null;
  #readOnlyRuns = 0;
  #snapshot: { readonly held: HeldSnapshot; readonly range: KeyRange } | null = null;
  #isConsistent = false;

  constructor(context: ClientContext, options: CallOptions) {
    this.#context = context;
    this.#options = options;
    this.#startMs = context.clock.monotonicMs();
  }

  /** True if all reads of the latest run came from one snapshot. */
  get isConsistent(): boolean {
    return this.#isConsistent;
  }

  /** Call before each run. Every run but the first follows a conflict. */
  async beginRun(): Promise<void> {
    this.#isConsistent = false;
    const elapsedMs = this.#context.clock.monotonicMs() - this.#startMs;
    const isDue = this.#readOnlyRuns >= (elapsedMs < FALLBACK.elapsedMs ? FALLBACK.conflicts : 1);
    const prefix = this.#prefix;
    if (!isDue || prefix === null) return;
    const timeoutMs = Math.min(OPENING_MS.max, Math.max(OPENING_MS.min, elapsedMs));
    try {
      const held = await openSnapshot(this.#context, { prefix }, { ...this.#options, timeoutMs });
      this.#snapshot = { held, range: boundedRange({ prefix }) };
      this.#isConsistent = true;
    } catch (error) {
      // For example, the cluster has not been upgraded. The function may still succeed without a snapshot.
      if (!(error instanceof QuorateError)) throw error;
    }
  }

  /** Returns the snapshot from which to read a key or a range, or undefined to read the present state. */
  snapshotFor(keys: Buffer | KeyRange): HeldSnapshot | undefined {
    const range = Buffer.isBuffer(keys) ? rangeOf({ kind: 'key', bytes: keys }) : keys;
    const own = Buffer.isBuffer(keys) ? keys : prefixOf(keys);
    this.#prefix = commonPrefix(this.#prefix ?? own, own);
    if (this.#snapshot !== null && containsRange(this.#snapshot.range, range)) return this.#snapshot.held;
    // The commit validates all reads of this run, and the next snapshot is wider.
    this.#isConsistent = false;
    return undefined;
  }

  /** Call after each run. */
  async endRun(hasWrites: boolean): Promise<void> {
    this.#readOnlyRuns = hasWrites ? 0 : this.#readOnlyRuns + 1;
    const held = this.#snapshot?.held;
    this.#snapshot = null;
    await held?.release();
  }
}
