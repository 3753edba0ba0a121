/**
 * The ranges that one run of a `transact` function has read. Each page comes with a fingerprint, which the commit
 * compares. The function's own writes are merged into the stored keys.
 */

import { boundedRange } from '../../api/data/key-range.ts';
import { entryRange, positionOf } from '../../api/data/log-keys.ts';
import type { KeyRange } from '../../api/index.ts';
import { MAX_TXN_RANGE_KEYS, MAX_TXN_RANGES } from '../../api/limits/cluster-limits.ts';
import { parseDuration } from '../../api/text/duration.ts';
import { type KeyInput, keyBytes } from '../arguments.ts';
import type { KeyModes } from '../calls/key-turns.ts';
import type { ClientContext } from '../context.ts';
import { clientError } from '../errors.ts';
import type { Operation } from '../keys/operations.ts';
import { fetchCount, fetchPage, MAX_PAGE_SIZE } from '../keys/ranges.ts';
import { malformed } from '../responses.ts';
import type { CallOptions, ListedKey, ListedPage } from '../types.ts';
import { applied, type KeyUses, nameOf, type PendingWrites, stateOfStored } from './key-uses.ts';
import { prefixOf, type ReadSource } from './read-source.ts';
import type { TransactItem, TransactListOptions } from './scope.ts';

interface RangeUse {
  /** The part of the range on which the result depends. A `limit` can make it smaller than the range. */
  readonly covered: KeyRange;
  /** The queue of calls that read this very range, and that of calls that read a similar one. See `KeyTurns`. */
  readonly queue: string;
  readonly wideQueue: string;
}

const NOTHING = Buffer.alloc(0);
/** Keeps the names of ranges apart from those of keys, which are Latin-1. */
const SEPARATOR = '\u0100';

const isBelow = (key: Buffer, end: Buffer | null): boolean => end === null || key.compare(end) < 0;
const contains = ({ start, end }: KeyRange, key: Buffer): boolean => key.compare(start) >= 0 && isBelow(key, end);
const overlap = (a: KeyRange, b: KeyRange): boolean => isBelow(a.start, b.end) && isBelow(b.start, a.end);
const writesInto = (range: KeyRange, { op, key }: Operation): boolean =>
  contains(range, key) || (op === 'append' && overlap(range, entryRange(key)));

/** Returns the intersection of the prefix and the bounds. As in a list, an empty bound counts as absent. */
function rangeOf({ prefix = NOTHING, start = NOTHING, end = NOTHING }: TransactListOptions): KeyRange {
  const bytes = (bound: KeyInput, name: string): Buffer => Buffer.from(keyBytes(bound, name));
  const last = end.length === 0 ? undefined : bytes(end, 'end');
  return boundedRange({ prefix: bytes(prefix, 'prefix'), start: bytes(start, 'start'), end: last });
}

/** Returns the part of a range from its beginning, in the order of the list, up to and including `key`. */
const upTo = ({ start, end }: KeyRange, key: Buffer, reverse: boolean): KeyRange =>
  reverse ? { start: Buffer.from(key), end } : { start, end: Buffer.concat([key, Buffer.of(0)]) };

/** The keys that one run of the function has listed or counted. */
export class RangeReads {
  readonly #context: ClientContext;
  readonly #keys: KeyUses;
  readonly #options: CallOptions;
  readonly #source: ReadSource;
  readonly #uses: RangeUse[] = [];
  /** By fingerprint. `moved` aborts when the client leaves the cluster that responded. */
  readonly #pages = new Map<string, { readonly moved: AbortSignal }>();
  #pagedKeys = 0;

  constructor(context: ClientContext, keys: KeyUses, source: ReadSource, options: CallOptions) {
    this.#source = source;
    this.#context = context;
    this.#keys = keys;
    this.#options = options;
  }

  /** The pages that have been read. */
  get reads(): { readonly fingerprint: string; readonly moved: AbortSignal }[] {
    return [...this.#pages].map(([fingerprint, { moved }]) => ({ fingerprint, moved }));
  }

  /** Returns the keys of a range as they are after the writes made before this call. */
  async list(options: TransactListOptions): Promise<TransactItem[]> {
    const { limit = Number.POSITIVE_INFINITY, reverse = false, keysOnly = false } = options;
    const range = rangeOf(options);
    const pending = this.#keys.pendingWrites();
    const items = await this.#scan(range, options, pending);
    const last = items[limit - 1]?.key;
    const covered = last === undefined ? range : upTo(range, last, reverse);
    this.#record(range, covered, options);
    // The keys of appended entries depend on the counter, and reading it conflicts with every other append. A list that
    // ends at a stored entry does without, because new entries come after it.
    const appended = pending.filter(
      ({ key, writes }) =>
        writes[0]!.op === 'append' &&
        overlap(covered, entryRange(key)) &&
        (reverse || last === undefined || positionOf(key, last) === null),
    );
    for (const entry of (await Promise.all(appended.map((log) => this.#keys.entriesOf(log)))).flat()) {
      if (contains(range, entry.key)) items.push(this.#afterWrites(null, entry.key, [entry], keysOnly)!);
    }
    return items.sort((a, b) => (reverse ? b.key.compare(a.key) : a.key.compare(b.key))).slice(0, limit);
  }

  /** Returns the number of keys that `list` would return. */
  async count(options: TransactListOptions): Promise<number> {
    const range = rangeOf(options);
    const hasWrites = this.#keys.pendingWrites().some(({ writes }) => writesInto(range, writes[0]!));
    // A number does not tell which keys exist, or where a limit ends the range.
    if (hasWrites || options.limit !== undefined) return (await this.list({ ...options, keysOnly: true })).length;
    let total = 0;
    let cursor: string | undefined;
    do {
      const request = { ...this.#request(range), cursor };
      const page = await this.#keys.tracked(fetchCount(this.#context, request, this.#source.snapshotFor(range)));
      this.#addPage(page.fingerprint, page.count);
      total += page.count;
      cursor = page.cursor;
    } while (cursor !== undefined);
    this.#record(range, range, options);
    return total;
  }

  /**
   * Returns how the run uses its ranges, for taking turns.
   * @param isWide also name the ranges by their prefixes. Ranges that overlap without being equal, such as a sliding
   * window, then share a queue. So do disjoint ones, which is why this is only for calls that have had a conflict.
   */
  modes(writes: readonly Operation[], isWide: boolean): KeyModes {
    const modes = new Map<string, 'read' | 'update'>();
    for (const { covered, queue, wideQueue } of this.#uses) {
      const mode = writes.some((write) => writesInto(covered, write)) ? 'update' : 'read';
      for (const name of isWide ? [queue, wideQueue] : [queue]) if (modes.get(name) !== 'update') modes.set(name, mode);
    }
    return modes;
  }

  #record(range: KeyRange, covered: KeyRange, { prefix }: TransactListOptions): void {
    const queue = `${nameOf(range.start)}${SEPARATOR}${nameOf(range.end ?? NOTHING)}`;
    const wideQueue = `${SEPARATOR}${SEPARATOR}${nameOf(prefix === undefined ? prefixOf(range) : keyBytes(prefix))}`;
    this.#uses.push({ covered, queue, wideQueue });
  }

  #request({ start, end }: KeyRange) {
    return { ...this.#options, start, end: end ?? undefined, fingerprint: true };
  }

  /** Reads pages until there are `limit` keys. Returns them in order, without appended entries. */
  async #scan(range: KeyRange, options: TransactListOptions, pending: PendingWrites[]): Promise<TransactItem[]> {
    const { limit = Number.POSITIVE_INFINITY, reverse = false, keysOnly = false } = options;
    const order = (a: { key: Buffer }, b: { key: Buffer }): number => (reverse ? -1 : 1) * a.key.compare(b.key);
    const ahead = pending.filter(({ key }) => contains(range, key)).sort(order);
    const items: TransactItem[] = [];
    const add = (stored: ListedKey | null): void => {
      const { key, writes } = ahead.shift()!;
      const item = this.#afterWrites(stored, key, writes, keysOnly);
      if (item !== null) items.push(item);
    };
    let cursor: string | null = null;
    do {
      // If deletions have left the list short, allow for the remaining ones, or each of them could cost another page.
      const deletions = cursor === null ? 0 : ahead.filter(({ writes }) => writes.at(-1)!.op === 'delete').length;
      const pageSize = Math.min(MAX_PAGE_SIZE, limit - items.length + deletions);
      const request = { ...this.#request(range), reverse, keysOnly, pageSize, cursor };
      const page: ListedPage = await this.#keys.tracked(
        fetchPage(this.#context, request, this.#source.snapshotFor(range)),
      );
      this.#addPage(page.fingerprint, page.items.length);
      for (const stored of page.items) {
        while (items.length < limit && ahead.length > 0 && order(ahead[0]!, stored) < 0) add(null);
        if (items.length >= limit) break;
        if (ahead[0]?.key.equals(stored.key)) add(stored);
        else items.push(stored);
      }
      cursor = page.cursor;
    } while (cursor !== null && items.length < limit);
    while (items.length < limit && ahead.length > 0) add(null);
    return items;
  }

  /** Fails before a limit is exceeded: the server would also reject the commit that only validates the reads. */
  #addPage(fingerprint: string | undefined, keys: number): void {
    if (fingerprint === undefined) throw malformed('missing fingerprint');
    this.#keys.checkRunning();
    if (this.#pages.has(fingerprint)) return;
    if (this.#pagedKeys + keys > MAX_TXN_RANGE_KEYS || this.#pages.size === MAX_TXN_RANGES) {
      const bound = this.#pages.size === MAX_TXN_RANGES ? `${MAX_TXN_RANGES} pages` : `${MAX_TXN_RANGE_KEYS} keys`;
      const hint = 'read fewer or smaller ranges, or pass a limit';
      throw clientError('invalid_body', `the lists and counts of a transaction can cover at most ${bound}; ${hint}`);
    }
    this.#pagedKeys += keys;
    this.#pages.set(fingerprint, { moved: this.#context.identity.moved });
  }

  /** Returns a key as an item after the function's writes, or null if it then does not exist. */
  #afterWrites(
    stored: ListedKey | null,
    key: Buffer,
    writes: readonly Operation[],
    keysOnly: boolean,
  ): TransactItem | null {
    // Without the stored value, an increment cannot be computed. It still creates the key, and changes no other field.
    const apply = (current: Operation | null, write: Operation): Operation | null =>
      keysOnly && current && (write.op === 'incr' || write.op === 'append') ? current : applied(current, write);
    const state = writes.reduce(apply, stored && stateOfStored(key, stored.value ?? NOTHING, stored.contentType ?? ''));
    if (state === null) return null;
    const { ttl, expiresAtMs, lease } = state;
    const expiresInMs =
      expiresAtMs === undefined ? parseDuration(ttl ?? '') : Math.max(0, expiresAtMs - this.#context.clock.wallMs());
    const kept = ttl === 'keep' ? stored! : { expiresInMs, lease };
    return {
      // Copies, because the function may change the buffers.
      key: Buffer.from(key),
      value: keysOnly ? null : Buffer.from(state.value!),
      revision: null,
      version: null,
      contentType: state.contentType!,
      expiresInMs: kept.expiresInMs,
      ...(kept.lease !== undefined && { lease: kept.lease }),
    };
  }
}
