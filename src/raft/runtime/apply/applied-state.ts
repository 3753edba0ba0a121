/**
 * A write buffer that gives the state machine synchronous rows on top of an asynchronous engine.
 *
 * Rows go to an open batch in memory and are visible immediately. One batch is written at a time. Each batch is atomic
 * and includes the applied index, term and configuration, so the engine always reflects exactly one index.
 *
 * A view request seals the open batch. The engine snapshot is taken after that batch is written and before the next.
 */
import { crc32c } from 'node:zlib';
import { compareBytes } from '../../byte-reader.ts';
import type { ConfState, Index, Term } from '../../core/index.ts';
import type {
  EngineOp,
  EngineRange,
  EngineRow,
  EngineSnapshot,
  PreloadedRange,
  StateEngine,
  ViewableRows,
} from '../../ports.ts';
import { isLastPage, snapshotWith } from '../../sorted-rows.ts';
import { asError, ReplicaCorruptError } from '../context/corruption.ts';
import { RangeCache } from './range-cache.ts';
import { RangePreloads } from './range-preloads.ts';
import type { RowCache } from './row-cache.ts';
import { type HashedRow, RowMap } from './row-map.ts';
import { RowReader } from './row-reader.ts';
import type { TermHistory } from './term-history.ts';

/** Key of the row that holds `AppliedMeta`. The prefix 0x00 is reserved for the runtime. */
export const META_KEY: Buffer = Buffer.from([0x00, 0x6d]);
const META_VERSION = 1;
/** Exclusive upper bound of all row keys. */
export const ROWS_END = Buffer.from([0xff]);

export interface AppliedMeta {
  readonly index: Index;
  readonly term: Term;
  readonly conf: ConfState;
  /** Absent until an entry is applied. */
  readonly terms?: TermHistory | undefined;
}

interface Op extends EngineOp, HashedRow<Op> {
  value: Uint8Array | null;
}

type ViewCallback = (snapshot: EngineSnapshot | null) => void;

interface EngineBatch {
  readonly ops: Op[];
  readonly byKey: RowMap<Op>;
  readonly views: ViewCallback[];
  bytes: number;
  meta: AppliedMeta | null;
}

interface SettledWaiter {
  readonly index: Index;
  readonly resolve: () => void;
}

const newBatch = (): EngineBatch => ({ ops: [], byKey: new RowMap(), views: [], bytes: 0, meta: null });

/** Configurations and term histories are written with every batch but rarely change. */
const jsonTexts = new WeakMap<object, string>();

function cachedJson(value: ConfState | TermHistory): string {
  let text = jsonTexts.get(value);
  if (text === undefined) {
    text = JSON.stringify(value);
    jsonTexts.set(value, text);
  }
  return text;
}

/** Encodes the meta row as `crc32c:u32le json`. */
export function encodeMeta(meta: AppliedMeta): Buffer {
  const { index, term, conf, terms } = meta;
  const history = terms === undefined ? '' : `,"terms":${cachedJson(terms)}`;
  const body = Buffer.from(
    `{"v":${META_VERSION},"index":${index},"term":${term},"conf":${cachedJson(conf)}${history}}`,
  );
  const row = Buffer.allocUnsafe(4 + body.length);
  row.writeUInt32LE(crc32c(body), 0);
  body.copy(row, 4);
  return row;
}

/** Throws `ReplicaCorruptError` on a checksum mismatch, and a plain error on an unknown version. */
export function decodeMeta(row: Buffer): AppliedMeta {
  const body = row.subarray(4);
  if (row.length < 5 || row.readUInt32LE(0) !== crc32c(body))
    throw new ReplicaCorruptError('the applied index row is corrupt');
  const { v: version, ...meta } = JSON.parse(body.toString()) as AppliedMeta & { v: number };
  if (version !== META_VERSION)
    throw new Error(`the applied state has format ${version}; this build supports ${META_VERSION}`);
  return meta;
}

/** True for rows that belong to the runtime rather than the state machine. */
export const isRuntimeRow = (key: Buffer): boolean => key[0] === META_KEY[0];

export class AppliedState implements ViewableRows {
  readonly engine: StateEngine;
  readonly loader: RowReader;
  readonly #ranges: RangeCache;
  readonly #preloads = new RangePreloads();
  #open = newBatch();
  /** Unwritten batches that end with a view request, oldest first. Usually empty. */
  readonly #sealed: EngineBatch[] = [];
  #inFlight: EngineBatch | null = null;
  #written: AppliedMeta;
  #settledWaiters: SettledWaiter[] = [];
  #onDrained: (() => void) | null = null;
  #onFailure: (error: Error) => void;
  #closed = false;
  readonly #pace: (write: () => void) => void;
  readonly #beforeSeal: () => void;
  readonly #track: <T>(operation: Promise<T>) => Promise<T>;
  #pacing = false;

  /**
   * @param initial The engine's meta row, or index 0 for a new group.
   * @param pace Delays the next write. Bypassed for large batches and those with waiters.
   * @param beforeSeal Called between rounds, as the last chance to add rows to the open batch.
   * @param track Observes each read and write of the engine, and returns it.
   */
  constructor(
    engine: StateEngine,
    initial: AppliedMeta,
    onFailure: (error: Error) => void,
    cache: RowCache,
    pace: (write: () => void) => void = (write) => write(),
    beforeSeal: () => void = () => {},
    track = <T>(operation: Promise<T>): Promise<T> => operation,
  ) {
    this.#track = track;
    this.#beforeSeal = beforeSeal;
    this.loader = new RowReader(
      { get: (key) => engine.get(key), getMany: (keys) => track(engine.getMany(keys)) },
      cache,
      (key, hash) => this.#buffered(key, hash),
    );
    this.#ranges = new RangeCache(cache.blocks);
    this.#pace = pace;
    this.engine = engine;
    this.#written = initial;
    this.#onFailure = onFailure;
  }

  /** Returns null for a new engine. */
  static readMeta(engine: StateEngine): AppliedMeta | null {
    const row = engine.get(META_KEY);
    return row === undefined ? null : decodeMeta(row);
  }

  static async readMetaOf(snapshot: EngineSnapshot): Promise<AppliedMeta | null> {
    const rows = await snapshot.range({ gte: META_KEY, lt: Buffer.concat([META_KEY, Buffer.of(0)]) });
    return rows[0] === undefined ? null : decodeMeta(rows[0].value);
  }

  get(key: Uint8Array): Buffer | undefined {
    return this.loader.get(key);
  }

  peek(key: Uint8Array, readAhead?: () => Uint8Array[]): Buffer | undefined {
    return this.loader.peek(key, readAhead);
  }

  #buffered(key: Uint8Array, hash: number): Op | undefined {
    return this.#open.byKey.get(key, hash) ?? this.#sealedOp(key, hash) ?? this.#inFlight?.byKey.get(key, hash);
  }

  #sealedOp(key: Uint8Array, hash: number): Op | undefined {
    for (let i = this.#sealed.length - 1; i >= 0; i--) {
      const op = this.#sealed[i]!.byKey.get(key, hash);
      if (op !== undefined) return op;
    }
    return undefined;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.#set(key, value);
  }

  delete(key: Uint8Array): void {
    this.#set(key, null);
  }

  #set(key: Uint8Array, value: Uint8Array | null): void {
    const first = key[0];
    if (first === undefined || first === 0x00 || first === 0xff)
      throw new Error('invariant: a state machine wrote a row outside of its range');
    const hash = this.loader.hashOf(key);
    this.loader.written(key, hash, value);
    this.#ranges.written(key, value);
    this.#preloads.written(key);
    const open = this.#open;
    const op = open.byKey.get(key, hash);
    if (op !== undefined) {
      open.bytes += (value?.length ?? 0) - (op.value?.length ?? 0);
      op.value = value;
      return;
    }
    const fresh: Op = { key, hash, value, next: undefined };
    open.ops.push(fresh);
    open.byKey.add(fresh);
    open.bytes += key.length + (value?.length ?? 0);
  }

  cachedRange(range: EngineRange): EngineRow[] | null {
    return this.#ranges.read(range);
  }

  preloadRange(range: EngineRange): PreloadedRange | null {
    return this.#closed ? null : this.#preloads.start(range, () => this.snapshotRange(range, false));
  }

  snapshotRange(range: EngineRange, fillsCache: boolean): EngineSnapshot {
    const ahead = fillsCache ? this.#ranges.readAheadOf(range) : null;
    const whole = ahead === null ? range : { gte: range.gte, lt: ahead.lt };
    // The engine's snapshot may or may not have the batch in flight, whose rows take precedence either way.
    const snapshot = snapshotWith(this.#unwritten(whole), this.engine.snapshot(range.reverse));
    if (!fillsCache) return snapshot;
    const fill = this.#ranges.beginFill(whole);
    const gapEnd = range.reverse ? null : this.#ranges.endOfGap(range.gte);
    return {
      async range(part) {
        const isInGap = gapEnd !== null && gapEnd.compare(part.gte) > 0 && gapEnd.compare(part.lt) < 0;
        const rows = await snapshot.range(isInGap ? { ...part, gte: gapEnd } : part);
        fill.add(part, rows);
        if (ahead !== null && compareBytes(part.lt, ahead.gte) === 0 && isLastPage(rows, part))
          fill.add(ahead, await snapshot.range(ahead));
        return rows;
      },
      close() {
        fill.end();
        return snapshot.close();
      },
    };
  }

  /** Returns the latest change to each row of the range that the engine has not completed. */
  #unwritten({ gte, lt }: EngineRange): EngineOp[] {
    const latest: EngineOp[] = [];
    for (const batch of [this.#inFlight, ...this.#sealed, this.#open]) {
      for (const op of batch?.ops ?? []) {
        const { key, hash } = op;
        if (compareBytes(key, gte) >= 0 && compareBytes(key, lt) < 0 && this.#buffered(key, hash) === op)
          latest.push(op);
      }
    }
    return latest;
  }

  view(taken: ViewCallback): void {
    this.#open.views.push(taken);
  }

  async writeNow(): Promise<void> {
    const snapshot = await new Promise<EngineSnapshot | null>((resolve) => {
      if (this.#closed) return resolve(null);
      // Requesting a view forces the buffered rows to be written now, and its callback reports when they have been.
      this.view(resolve);
      this.endRound(this.#open.meta ?? (this.#sealed.at(-1) ?? this.#inFlight)?.meta ?? this.#written);
    });
    if (snapshot === null) throw new Error('the applied state is closed');
    await snapshot.close();
  }

  /** True if the last applied entry requested a view, which must end the round. */
  get viewRequested(): boolean {
    return this.#open.views.length > 0;
  }

  /** Ends a round. Its rows are written atomically with `meta`, possibly together with other rounds. */
  endRound(meta: AppliedMeta): void {
    this.#open.meta = meta;
    if (this.viewRequested) this.#sealed.push(this.#seal());
    this.#scheduleWrite();
  }

  /** Delays writes to coalesce rounds and repeated updates. This is safe because the log provides durability. */
  #scheduleWrite(): void {
    if (this.#inFlight !== null || !this.#anyToWrite || this.#closed) return;
    // A new member can only use a snapshot whose configuration includes it.
    const confChanged = this.#open.meta?.conf !== this.#written.conf;
    if (
      this.#sealed.length > 0 ||
      this.#settledWaiters.length > 0 ||
      confChanged ||
      this.#open.bytes >= WRITE_AT_BYTES
    ) {
      this.#write();
    } else if (!this.#pacing) {
      this.#pacing = true;
      this.#pace(() => {
        this.#pacing = false;
        this.#write();
      });
    }
  }

  get #anyToWrite(): boolean {
    return this.#sealed.length > 0 || this.#open.meta !== null;
  }

  #seal(): EngineBatch {
    this.#beforeSeal();
    const batch = this.#open;
    this.#open = newBatch();
    return batch;
  }

  #write(): void {
    if (this.#inFlight !== null || !this.#anyToWrite || this.#closed) return;
    const batch = this.#sealed.shift() ?? this.#seal();
    const meta = batch.meta!;
    this.#inFlight = batch;
    this.#track(this.engine.write([...batch.ops, { key: META_KEY, value: encodeMeta(meta) }])).then(
      () => {
        this.#inFlight = null;
        this.#written = meta;
        // Take snapshots before the next batch is written.
        for (const taken of batch.views) taken(this.#closed ? null : this.engine.snapshot());
        this.#wakeSettled();
        this.#scheduleWrite();
        const drained = this.#onDrained;
        if (drained !== null && !this.saturated) {
          this.#onDrained = null;
          drained();
        }
      },
      (error: unknown) => {
        for (const taken of batch.views) taken(null);
        if (!this.#closed) this.#onFailure(asError(error));
      },
    );
  }

  /** The position of the last batch written to the engine. It is not necessarily durable. */
  get written(): AppliedMeta {
    return this.#written;
  }

  /** True if the buffer is full. Applying must pause until the `onDrained` callback runs. */
  get saturated(): boolean {
    const maxBytes = this.engine.delaysWrites ? MAX_DELAYED_BYTES : MAX_WAITING_BYTES;
    return this.#sealed.reduce((sum, batch) => sum + batch.bytes, this.#open.bytes) > maxBytes;
  }

  onDrained(run: () => void): void {
    this.#onDrained = run;
  }

  /** Resolves when the engine has all rows up to `index`, or when this state is frozen. */
  settled(index: Index): Promise<void> {
    if (this.#written.index >= index || this.#closed) return Promise.resolve();
    return new Promise((resolve) => {
      this.#settledWaiters.push({ index, resolve });
      this.#write();
    });
  }

  #wakeSettled(): void {
    if (this.#settledWaiters.length === 0) return;
    const rest: SettledWaiter[] = [];
    for (const waiter of this.#settledWaiters) {
      if (waiter.index <= this.#written.index) waiter.resolve();
      else rest.push(waiter);
    }
    this.#settledWaiters = rest;
  }

  /**
   * Stops writing, except for the batch in flight, and releases all waiters. The open batch may hold a partial round,
   * so it is dropped; the log can replay it.
   */
  freeze(): void {
    this.#closed = true;
    this.#onDrained = null;
    for (const waiter of this.#settledWaiters) waiter.resolve();
    this.#settledWaiters = [];
    for (const { views } of [...this.#sealed, this.#open]) for (const taken of views.splice(0)) taken(null);
  }

  /** Freezes the state and closes the engine. */
  async close(): Promise<void> {
    this.freeze();
    await this.engine.close();
  }
}

/** Returns the index of the last entry that an engine snapshot reflects. */
export const appliedIndexOf = async (snapshot: EngineSnapshot): Promise<number> =>
  (await AppliedState.readMetaOf(snapshot))?.index ?? 0;

const MAX_WAITING_BYTES = 16 * 1024 * 1024;
/** While the engine delays writes, a large buffer would turn many short waits of the clients into a few long ones. */
const MAX_DELAYED_BYTES = 256 * 1024;
const WRITE_AT_BYTES = 128 * 1024;
