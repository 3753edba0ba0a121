/**
 * In-memory state engines that guarantee the `StateEngine` contract and nothing more.
 *
 * Writes take effect after a delay, in call order. A power cut undoes any number of the latest unflushed batches, while
 * batches still in flight may survive. As in LevelDB, the oldest writes become durable on their own once
 * `unflushedBytesMax` have accumulated.
 */
import { EngineCorruptError } from '../../../src/kv/storage/engine/errors.ts';
import { rowFault } from '../../../src/kv/storage/store/row-faults.ts';
import type { Clock, FileExport, FileImport, Random, StateEngine, StateEngines } from '../../../src/raft/index.ts';
import { never } from '../process-gone.ts';
import { type OwnOp, SimEngineDisk } from './sim-engine-disk.ts';
import { SimEngine, type SimEngineOperation } from './sim-engine-handle.ts';
import { checkedRows, chunksOf, type RowCheck } from './sim-files.ts';

export interface SimEnginesOptions {
  /** Without a clock every operation takes one microtask. */
  readonly clock?: Clock;
  /** Latency of an operation; requires `clock`. The default of 0 still completes in a later event. */
  readonly delayMs?: (operation: SimEngineOperation) => number;
  /** Size of the simulated write buffer. */
  readonly unflushedBytesMax?: number;
  /** Called before an engine is created. Returning true fails the creation, as on a full disk. */
  readonly failsToCreate?: () => boolean;
}

/** After a `kill` the page cache survives; after a `power-cut` it does not. */
export type CrashKind = 'power-cut' | 'kill';

export type EnginesCopy = ReadonlyMap<string, readonly (readonly [Buffer, Buffer])[]>;

const MAX_UNFLUSHED_BYTES = 4 * 1024 * 1024;

/** The engines of one node. Pass the same object to the restarted process after a crash. */
export class SimEngines implements StateEngines {
  readonly #disks = new Map<string, SimEngineDisk>();
  readonly #handles = new Map<string, SimEngine>();
  /** Added to the latency of every operation; requires `clock`. */
  addedDelayMs = 0;
  readonly #options: SimEnginesOptions;
  /** The engine name of every `reclaim` call. */
  readonly reclaimed: string[] = [];
  /** Controls when `reclaim` completes. null: after the normal latency. */
  whenReclaimed: ((done: () => void) => void) | null = null;
  /** Checks the rows of transferred files. */
  checkRow: RowCheck = rowFault;
  /** The number of exports that the current process has not closed. */
  openExports = 0;
  #generation = 0;

  constructor(options: SimEnginesOptions = {}) {
    this.#options = options;
  }

  /** Returns a view whose calls never complete once the current process has died. */
  forCurrentProcess(): StateEngines {
    const generation = this.#generation;
    const unlessDead = <T>(run: () => Promise<T>): Promise<T> => (generation === this.#generation ? run() : never());
    return {
      open: (name) => unlessDead(() => this.open(name)),
      checkpoint: (source, name) => unlessDead(() => this.checkpoint(source, name)),
      exportFiles: (source, key) => unlessDead(() => this.exportFiles(source, key)),
      importFiles: (name) => unlessDead(() => this.importFiles(name)),
      checkFile: (source, file) => unlessDead(() => this.checkFile(source, file)),
      writeStopNote: (name, note) => unlessDead(() => this.writeStopNote(name, note)),
      readStopNote: (name) => unlessDead(() => this.readStopNote(name)),
      remove: (name) => unlessDead(() => this.remove(name)),
      list: () => unlessDead(() => this.list()),
    };
  }

  async open(name: string): Promise<StateEngine> {
    const generation = this.#generation;
    if (!/^[a-z0-9-]+$/.test(name)) throw new Error(`invalid engine name ${JSON.stringify(name)}`);
    if (this.#handles.has(name)) throw new Error(`engine ${name} is already open`);
    if (!this.#disks.has(name) && this.#options.failsToCreate?.() === true) throw noSpaceError(name);
    const handle = this.#newHandle(name);
    await this.#pause('open', generation);
    const corruption = this.#disks.get(name)?.corruption ?? null;
    if (corruption !== null) {
      this.#handles.delete(name);
      throw new EngineCorruptError(name, corruption);
    }
    return handle;
  }

  async checkpoint(source: StateEngine, name: string): Promise<StateEngine> {
    if (this.#disks.has(name)) throw new Error(`engine ${name} already exists`);
    this.#disk(name).corruption = 'the checkpoint is incomplete';
    const copy = await (source as SimEngine).checkpoint();
    if (this.#options.failsToCreate?.() === true) throw noSpaceError(name);
    this.#disks.set(name, copy);
    return this.#newHandle(name);
  }

  async exportFiles(source: StateEngine, key: Uint8Array): Promise<FileExport> {
    const generation = this.#generation;
    await source.flush();
    const copy = await (source as SimEngine).checkpoint();
    if (this.#options.failsToCreate?.() === true) throw noSpaceError('export');
    const chunks = chunksOf(copy);
    this.openExports++;
    return {
      totalBytes: chunks.reduce((sum, chunk) => sum + chunk.length, 0),
      row: copy.rows.get(key),
      read: () => this.#pause('read', generation).then(() => chunks.shift() ?? null),
      close: () => this.#pause('remove', generation).then(() => void this.openExports--),
    };
  }

  async importFiles(name: string): Promise<FileImport> {
    const generation = this.#generation;
    if (this.#disks.has(name)) throw new Error(`engine ${name} already exists`);
    if (this.#options.failsToCreate?.() === true) throw noSpaceError(name);
    const disk = this.#disk(name);
    disk.corruption = 'the import is incomplete';
    return {
      write: async (chunk) => {
        await this.#pause('write', generation);
        disk.apply(checkedRows(chunk, this.checkRow));
      },
      finish: async () => {
        await this.#pause('flush', generation);
        disk.flushed(disk.applied);
        disk.corruption = null;
        return this.open(name);
      },
      abort: async () => {},
    };
  }

  async checkFile(source: StateEngine, file: string): Promise<void> {
    const { name } = source as SimEngine;
    await this.#pause('read', this.#generation);
    if (!this.#handles.has(name)) return;
    try {
      for (const chunk of chunksOf(this.#existing(name), file)) checkedRows(chunk, this.checkRow);
    } catch (error) {
      throw new EngineCorruptError(name, (error as Error).message);
    }
  }

  #newHandle(name: string): SimEngine {
    const handle = new SimEngine(
      name,
      this.#disk(name),
      (operation, run) => {
        if (operation === 'reclaim') this.reclaimed.push(name);
        if (operation === 'reclaim' && this.whenReclaimed !== null) this.whenReclaimed(run);
        else this.#later(operation, run);
      },
      () => {
        if (this.#handles.get(name) === handle) this.#handles.delete(name);
      },
    );
    this.#handles.set(name, handle);
    return handle;
  }

  async writeStopNote(name: string, note: string): Promise<void> {
    this.#existing(name).stopNote = note;
  }

  async readStopNote(name: string): Promise<string | null> {
    return this.#disks.get(name)?.stopNote ?? null;
  }

  async remove(name: string): Promise<void> {
    if (this.#handles.has(name)) throw new Error(`engine ${name} is open, it cannot be removed`);
    await this.#pause('remove', this.#generation);
    if (this.#handles.has(name)) throw new Error(`engine ${name} was opened while it was being removed`);
    this.#disks.delete(name);
  }

  async list(): Promise<string[]> {
    return [...this.#disks.keys()].sort();
  }

  /**
   * Kills all handles: their promises never settle and their reads throw. A power cut reverts each engine to its last
   * flush plus a random prefix of the later batches.
   */
  crash(random: Random, kind: CrashKind = 'power-cut'): void {
    this.#generation++;
    this.openExports = 0;
    for (const [name, disk] of this.#disks) {
      const handle = this.#handles.get(name);
      const inFlight: readonly (readonly OwnOp[])[] = handle?.kill() ?? [];
      disk.crash(random, inFlight, kind === 'power-cut');
    }
    this.#handles.clear();
  }

  // Fault injection.

  names(): readonly string[] {
    return [...this.#disks.keys()];
  }

  openNames(): readonly string[] {
    return [...this.#handles.keys()];
  }

  /** Returns a point-in-time copy of all engines. */
  copy(): EnginesCopy {
    const copyOf = (disk: SimEngineDisk): [Buffer, Buffer][] => {
      const rows: [Buffer, Buffer][] = [];
      disk.rows.scan(Buffer.alloc(0), null, (key, value) => {
        rows.push([key, value]);
        return true;
      });
      return rows;
    };
    return new Map([...this.#disks].map(([name, disk]) => [name, copyOf(disk)]));
  }

  /** Replaces all engines with the copy. No process may be running. */
  restore(copy: EnginesCopy): void {
    this.#disks.clear();
    for (const [name, rows] of copy) {
      const disk = this.#disk(name);
      disk.apply(rows.map(([key, value]) => ({ key, value })));
      disk.flushed(disk.applied);
    }
  }

  /** Flips one bit in the value of a random eligible row. Returns its key, or null if there is none. */
  flipBit(name: string, random: Random, eligible: (key: Buffer) => boolean = () => true): Buffer | null {
    return this.#existing(name).flipBit(random, eligible);
  }

  /**
   * Makes some adjacent rows unreadable and the engine impossible to reopen. Returns the first key, or null if no row
   * is eligible or a block is already corrupt.
   */
  corruptBlock(name: string, random: Random, eligible: (key: Buffer) => boolean = () => true): Buffer | null {
    return this.#existing(name).corruptBlock(random, eligible);
  }

  /** Fails all writes until the engine is reopened. */
  failWrites(name: string, error: Error): void {
    this.#open(name).fail(error);
  }

  /** Only `get` and `getMany` complete until `resume`. */
  stall(name: string): void {
    this.#open(name).stall();
  }

  resume(name: string): void {
    this.#open(name).resume();
  }

  /** From now on `open` rejects with this reason, until the engine is removed. */
  corruptEngine(name: string, reason: string): void {
    this.#existing(name).corruption = reason;
  }

  /** Number of batches that a power cut could undo. */
  unflushedBatches(name: string): number {
    return this.#existing(name).unflushedBatches;
  }

  /** Number of the engine's snapshots not yet closed. */
  openSnapshots(name: string): number {
    return this.#open(name).openSnapshots;
  }

  #disk(name: string): SimEngineDisk {
    let disk = this.#disks.get(name);
    if (disk === undefined) {
      disk = new SimEngineDisk(this.#options.unflushedBytesMax ?? MAX_UNFLUSHED_BYTES);
      this.#disks.set(name, disk);
    }
    return disk;
  }

  #existing(name: string): SimEngineDisk {
    const disk = this.#disks.get(name);
    if (disk === undefined) throw new Error(`no engine ${name}`);
    return disk;
  }

  #open(name: string): SimEngine {
    const handle = this.#handles.get(name);
    if (handle === undefined) throw new Error(`engine ${name} is not open`);
    return handle;
  }

  /** Waits for the operation's latency. Never resolves if the node crashes in the meantime. */
  #pause(operation: SimEngineOperation, generation: number): Promise<void> {
    return new Promise((resolve) => {
      this.#later(operation, () => {
        if (generation === this.#generation) resolve();
      });
    });
  }

  #later(operation: SimEngineOperation, run: () => void): void {
    const { clock, delayMs } = this.#options;
    if (clock === undefined) queueMicrotask(run);
    else clock.after((delayMs?.(operation) ?? 0) + this.addedDelayMs, run);
  }
}

/** Message prefix of the error injected by `failsToCreate`. */
export const NO_SPACE = 'no space left for engine';

/** The stack is omitted because it would put machine-specific paths into the trace. */
function noSpaceError(name: string): Error {
  const error = new Error(`${NO_SPACE} ${name}`);
  error.stack = error.message;
  return error;
}
