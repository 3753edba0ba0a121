/** An open simulated engine. Orders and delays operations on its `SimEngineDisk`, and dies with its process. */
import { EngineCorruptError } from '../../../src/kv/storage/engine/errors.ts';
import type {
  EngineOp,
  EngineRange,
  EngineRow,
  EngineSnapshot,
  ReclaimOutcome,
  StateEngine,
} from '../../../src/raft/index.ts';
import { ProcessGone } from '../process-gone.ts';
import type { OrderedRows } from './ordered-rows.ts';
import type { OwnOp, SimEngineDisk } from './sim-engine-disk.ts';

export type SimEngineOperation = 'open' | 'write' | 'flush' | 'read' | 'reclaim' | 'remove' | 'checkpoint';

type State = 'open' | 'closing' | 'closed' | 'crashed';

interface InFlightWrite {
  readonly ops: readonly OwnOp[];
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

interface Found {
  readonly rows: EngineRow[];
  /** The range that was actually scanned. */
  readonly from: Uint8Array;
  readonly upTo: Uint8Array;
}

function readRange(rows: OrderedRows, { gte, lt, limit, maxBytes, reverse, isCount }: EngineRange): Found {
  const found: EngineRow[] = [];
  const rowsMax = limit ?? Number.POSITIVE_INFINITY;
  const bytesMax = (isCount ? undefined : maxBytes) ?? Number.POSITIVE_INFINITY;
  if (rowsMax <= 0) return { rows: found, from: gte, upTo: gte };
  let bytes = 0;
  let more = true;
  rows[reverse ? 'scanBackwards' : 'scan'](gte, lt, (key, value) => {
    // Return copies, as LevelDB does, so that callers cannot modify stored rows.
    found.push({ key: Buffer.from(key), value: Buffer.from(value) });
    bytes += key.length + value.length;
    more = found.length < rowsMax && bytes < bytesMax;
    return more;
  });
  if (isCount) found.fill(found.at(-1)!);
  const stop = more ? undefined : found.at(-1)!.key;
  return reverse ? { rows: found, from: stop ?? gte, upTo: lt } : { rows: found, from: gte, upTo: stop ?? lt };
}

const ownOps = (ops: readonly EngineOp[]): OwnOp[] =>
  ops.map(({ key, value }) => ({ key: Buffer.from(key), value: value === null ? null : Buffer.from(value) }));

export class SimEngine implements StateEngine {
  readonly #name: string;
  readonly #disk: SimEngineDisk;
  readonly #later: (operation: SimEngineOperation, run: () => void) => void;
  readonly #onClosed: () => void;
  #state: State = 'open';
  #stalled = false;
  #waitingForResume: (() => void)[] = [];
  #inFlight: InFlightWrite[] = [];
  #writing = false;
  #failure: Error | null = null;
  #snapshots = 0;
  #drained: (() => void) | null = null;

  constructor(
    name: string,
    disk: SimEngineDisk,
    later: (operation: SimEngineOperation, run: () => void) => void,
    onClosed: () => void,
  ) {
    this.#name = name;
    this.#disk = disk;
    this.#later = later;
    this.#onClosed = onClosed;
  }

  /** For invariants: the row's value as of the last flush. */
  durable(key: Buffer): Buffer | undefined {
    return this.#disk.durable(key);
  }

  /** For invariants: reads the first row of a range synchronously, even from a corrupt block. */
  first(gte: Buffer, lt: Buffer): EngineRow | undefined {
    return readRange(this.#disk.rows, { gte, lt, limit: 1 }).rows[0];
  }

  get name(): string {
    return this.#name;
  }

  get(key: Uint8Array): Buffer | undefined {
    return this.#read(key);
  }

  #read(key: Uint8Array): Buffer | undefined {
    this.#assertOpen();
    this.#assertReadable(key, key);
    const value = this.#disk.rows.get(key);
    return value === undefined ? undefined : Buffer.from(value);
  }

  async getMany(keys: readonly Uint8Array[]): Promise<(Buffer | undefined)[]> {
    this.#assertOpen();
    const values = keys.map((key) => this.#read(key));
    // As in LevelDB, a stall does not delay lookups.
    return new Promise((resolve) => {
      this.#later('read', () => {
        if (this.#state !== 'crashed') resolve(values);
      });
    });
  }

  async write(ops: readonly EngineOp[]): Promise<void> {
    this.#assertOpen();
    if (this.#failure !== null) throw this.#failure;
    const own = ownOps(ops);
    return new Promise((resolve, reject) => {
      this.#inFlight.push({ ops: own, resolve, reject });
      this.#writeNext();
    });
  }

  async flush(): Promise<void> {
    this.#assertOpen();
    const covered = this.#disk.applied;
    await this.#after('flush', () => this.#disk.flushed(covered));
  }

  sync(): Promise<void> {
    return this.flush();
  }

  async checkpoint(): Promise<SimEngineDisk> {
    this.#assertOpen();
    if (this.#failure !== null) throw this.#failure;
    const copy = this.#disk.copy(this.#inFlight.map(({ ops }) => ops));
    return this.#after('checkpoint', () => copy);
  }

  async canFlush(): Promise<boolean> {
    return true;
  }

  snapshot(reversible = false): EngineSnapshot {
    this.#assertOpen();
    const rows = this.#disk.rows.fork();
    let open = true;
    this.#snapshots++;
    return {
      range: async (range) => {
        this.#assertOpen();
        if (!open) throw new Error(`a snapshot of engine ${this.#name} is closed`);
        if (range.reverse && !reversible) throw new Error('invariant: the snapshot is not reversible');
        return this.#after('read', () => this.#rowsOf(readRange(rows, range)));
      },
      close: async () => {
        if (open) this.#snapshots--;
        open = false;
      },
    };
  }

  async range(range: EngineRange): Promise<EngineRow[]> {
    this.#assertOpen();
    const found = readRange(this.#disk.rows, range);
    return this.#after('read', () => this.#rowsOf(found));
  }

  /** Simulated rows leave no garbage, so only a full compaction takes time. */
  async reclaim(minGarbageShare: number): Promise<ReclaimOutcome> {
    this.#assertOpen();
    if (minGarbageShare === 0) await this.#after('reclaim', () => undefined);
    return 'done';
  }

  async sizeBytes(): Promise<number> {
    this.#assertOpen();
    return this.#after('read', () => this.#disk.rows.bytes);
  }

  async close(): Promise<void> {
    if (this.#state === 'closed') return;
    this.#assertOpen();
    this.#state = 'closing';
    if (this.#inFlight.length > 0) {
      await new Promise<void>((resolve) => {
        this.#drained = resolve;
      });
    }
    this.#state = 'closed';
    this.#onClosed();
  }

  /** Number of snapshots not yet closed, for leak checks. */
  get openSnapshots(): number {
    return this.#snapshots;
  }

  /** Returns the writes that were in flight, in order. */
  kill(): readonly (readonly OwnOp[])[] {
    const inFlight = this.#failure === null ? this.#inFlight.map((write) => write.ops) : [];
    this.#state = 'crashed';
    this.#inFlight = [];
    this.#waitingForResume = [];
    return inFlight;
  }

  fail(error: Error): void {
    this.#failure = error;
  }

  stall(): void {
    this.#stalled = true;
  }

  resume(): void {
    this.#stalled = false;
    const waiting = this.#waitingForResume;
    this.#waitingForResume = [];
    for (const run of waiting) run();
  }

  #writeNext(): void {
    if (this.#writing || this.#inFlight.length === 0) return;
    this.#writing = true;
    this.#schedule('write', () => {
      this.#writing = false;
      const write = this.#inFlight.shift()!;
      if (this.#failure !== null) {
        write.reject(this.#failure);
      } else {
        this.#disk.apply(write.ops);
        write.resolve();
      }
      if (this.#inFlight.length === 0) this.#drained?.();
      this.#writeNext();
    });
  }

  #after<T>(operation: SimEngineOperation, result: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#schedule(operation, () => {
        try {
          resolve(result());
        } catch (error) {
          reject(error);
        }
      });
    });
  }

  #schedule(operation: SimEngineOperation, run: () => void): void {
    this.#later(operation, () => this.#whenAwake(run));
  }

  #whenAwake(run: () => void): void {
    if (this.#state === 'crashed') return;
    if (this.#stalled) this.#waitingForResume.push(() => this.#whenAwake(run));
    else run();
  }

  #rowsOf({ rows, from, upTo }: Found): EngineRow[] {
    this.#assertReadable(from, upTo);
    return rows;
  }

  /** Fails even for rows overwritten since: LevelDB may serve those from memory, but does not guarantee it. */
  #assertReadable(first: Uint8Array, last: Uint8Array): void {
    const fault = this.#disk.faultBetween(first, last);
    if (fault !== null) throw new EngineCorruptError(this.#name, fault);
  }

  #assertOpen(): void {
    if (this.#state === 'crashed') throw new ProcessGone(`engine ${this.#name} is crashed`);
    if (this.#state !== 'open') throw new Error(`engine ${this.#name} is ${this.#state}`);
  }
}
