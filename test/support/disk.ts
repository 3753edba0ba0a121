/**
 * An in-memory `LogFiles` implementation that loses unsynced data in a power cut.
 *
 * Each unsynced sector independently survives in some state it had since the last sync, and one sector per write may be
 * torn. Directory entries are only certain to survive after a directory sync.
 *
 * A failed sync marks unwritten blocks clean, as ext4 and XFS do: reads still see the data, later syncs skip it unless
 * it is rewritten, and a power cut loses it (Rebello et al., ATC'20).
 */
import type { Random } from '../../src/raft/index.ts';
import type { LogFile, LogFiles } from '../../src/raft/log/index.ts';
import { ProcessGone } from './process-gone.ts';

export interface SimDiskOptions {
  readonly random: Random;
  /** Write unit of the device. Default 512. */
  readonly sectorBytes?: number;
  /** For error messages. */
  readonly name?: string;
  /** Called if a process syncs again after a failed sync, which is never safe. */
  readonly syncedAgain?: () => void;
  /** Called just before a file is synced, when the most data is at risk. */
  readonly syncing?: () => void;
  /** Called after a file is removed. */
  readonly removed?: () => void;
  /** Called before a write. The file is synced below `unsyncedFrom`, which may be Infinity. */
  readonly writing?: (bytes: Uint8Array, offset: number, unsyncedFrom: number) => void;
}

/** An unsynced modification, with the previous contents needed to undo it. */
type Change = (
  | { readonly kind: 'write'; readonly offset: number; readonly bytes: Buffer }
  | { readonly kind: 'truncate'; readonly length: number }
) & { readonly lengthBefore: number; readonly before: Buffer };

/** Returns the first offset that the change alters. A power cut cannot affect bytes rewritten with the same value. */
function firstChanged(change: Change): number {
  if (change.kind === 'truncate') return change.length;
  const first = change.bytes.findIndex((byte, i) => byte !== change.before[i]);
  return first < 0 ? Number.POSITIVE_INFINITY : change.offset + first;
}

const EMPTY = Buffer.alloc(0);
/** File system block size (the ext4 minimum). */
const BLOCK_BYTES = 1024;

/**
 * One file. Syncs are far more frequent than crashes, so only the process's view is stored and the synced image is
 * reconstructed on demand.
 */
class SimFile {
  #content: Buffer = EMPTY;
  /** True if `#content` must be copied before it is modified. */
  #shared = false;
  length = 0;
  changes: Change[] = [];
  /** Actual disk contents of the blocks that a failed sync marked clean, by block number. */
  readonly #unwritten = new Map<number, Buffer>();

  bytes(): Buffer {
    return this.#content.subarray(0, this.length);
  }

  get unsyncedFrom(): number {
    return this.changes.reduce((least, change) => Math.min(least, firstChanged(change)), Number.POSITIVE_INFINITY);
  }

  /** Returns a copy of the contents as of the last sync. */
  durable(): Buffer {
    const image = Buffer.alloc(this.changes[0]?.lengthBefore ?? this.length);
    this.bytes().copy(image);
    for (let i = this.changes.length - 1; i >= 0; i--) {
      const change = this.changes[i]!;
      change.before.copy(image, change.kind === 'write' ? change.offset : change.length);
    }
    for (const [block, bytes] of this.#unwritten) bytes.copy(image, block * BLOCK_BYTES);
    return image;
  }

  /** Read-only variant of `durable` that avoids the copy if the file is fully synced. */
  durableToRead(): Buffer {
    if (this.changes.length > 0 || this.#unwritten.size > 0) return this.durable();
    this.#shared = true;
    return this.bytes();
  }

  /** Returns a copy of the range, clipped to the file length. */
  read(from: number, end: number): Buffer {
    const length = Math.min(end, this.length) - from;
    if (length <= 0) return EMPTY;
    const bytes = Buffer.allocUnsafe(length);
    this.#content.copy(bytes, 0, from, from + length);
    return bytes;
  }

  write(bytes: Uint8Array, offset: number): void {
    const end = offset + bytes.length;
    this.#touch(offset, end);
    const before = this.read(offset, end);
    this.#reserve(end);
    this.#content.set(bytes, offset);
    this.changes.push({ kind: 'write', offset, bytes: Buffer.from(bytes), lengthBefore: this.length, before });
    this.length = Math.max(this.length, end);
  }

  truncate(length: number): void {
    this.#touch(length, this.length);
    const before = this.read(length, this.length);
    this.#reserve(length);
    this.#content.fill(0, Math.min(length, this.length), this.#content.length);
    this.changes.push({ kind: 'truncate', length, lengthBefore: this.length, before });
    this.length = length;
  }

  sync(): void {
    this.changes = [];
  }

  /** Marks dirty blocks clean without writing them. The length is journaled metadata and does persist. */
  failToSync(): void {
    const onDisk = sized(this.durable(), this.length);
    const changed = this.changes.splice(0);
    for (const change of changed) {
      const from = change.kind === 'write' ? change.offset : change.length;
      const end = Math.min(this.length, change.kind === 'write' ? from + change.bytes.length : this.length);
      for (const block of blocksOf(from, end))
        this.#unwritten.set(block, onDisk.subarray(block * BLOCK_BYTES, (block + 1) * BLOCK_BYTES));
    }
  }

  /** Marks blocks dropped by a failed sync dirty again, since a block is always written whole. */
  #touch(from: number, end: number): void {
    if (this.#unwritten.size === 0) return;
    for (const block of blocksOf(from, end)) {
      const before = this.#unwritten.get(block);
      if (before === undefined) continue;
      this.#unwritten.delete(block);
      const offset = block * BLOCK_BYTES;
      const bytes = this.read(offset, offset + BLOCK_BYTES);
      this.changes.push({ kind: 'write', offset, bytes, lengthBefore: this.length, before });
    }
  }

  /** Durably replaces the contents. `bytes` is shared, not modified. */
  reset(bytes: Buffer): void {
    this.#content = bytes;
    this.#shared = true;
    this.length = bytes.length;
    this.changes = [];
    this.#unwritten.clear();
  }

  /** Grows the buffer by doubling. Bytes beyond the file length are zero. */
  #reserve(need: number): void {
    const has = this.#content.length;
    if (need <= has && !this.#shared) return;
    const grown = Buffer.alloc(need <= has ? has : Math.max(need, 2 * has));
    this.#content.copy(grown);
    this.#content = grown;
    this.#shared = false;
  }
}

/** Kills a process between two disk operations, of which one log step performs many. */
export interface DiskInterruption {
  /** Number of writes, truncations, syncs, creations and removals that still succeed. */
  readonly after: number;
  /** Start counting at the next file creation or removal, to target those rare operations. */
  readonly fromNextFile: boolean;
  /** Must call `crash` or `kill`. */
  readonly die: () => void;
}

/** File contents by name. */
export type DiskCopy = ReadonlyMap<string, Buffer>;

/** The name of the end mark in the copies that stand for a power cut. */
const END_MARK = 'END';

export class SimDisk implements LogFiles {
  readonly directory: string;
  readonly #random: Random;
  readonly #sectorBytes: number;
  #files = new Map<string, SimFile>();
  /** The directory as of its last sync. */
  #names = new Map<string, SimFile>();
  /** The versions of the end mark that a power cut can leave: the last synced one and the latest. */
  #endMark: { synced: Buffer; latest: Buffer } = { synced: EMPTY, latest: EMPTY };
  #capacityBytes = Number.POSITIVE_INFINITY;
  #isShort: (reserveShare: number) => boolean = () => false;
  /** What a free-space check reports. */
  nearlyFull = false;
  readonly #syncedAgain: () => void;
  readonly #syncing: SimDiskOptions['syncing'];
  readonly #removed: () => void;
  readonly #writing: SimDiskOptions['writing'];
  #syncFailure: Error | null = null;
  /** Whether a sync has failed in the current process. */
  #syncFailed = false;
  #generation = 0;
  #interruption: DiskInterruption | null = null;
  #changesLeft = 0;
  #counting = false;
  bytesRead = 0;
  syncs = 0;

  constructor(options: SimDiskOptions) {
    this.#random = options.random;
    this.#sectorBytes = options.sectorBytes ?? 512;
    this.directory = options.name ?? 'sim-disk';
    this.#syncedAgain = options.syncedAgain ?? (() => {});
    this.#syncing = options.syncing;
    this.#removed = options.removed ?? (() => {});
    this.#writing = options.writing;
  }

  /** Incremented by each crash, which invalidates open files. */
  get generation(): number {
    return this.#generation;
  }

  list(): string[] {
    return [...this.#files.keys()];
  }

  /**
   * Arranges for the process to die at a later disk operation; null cancels that. The operation throws `ProcessGone`,
   * and nothing the process does afterwards reaches the disk.
   */
  interrupt(interruption: DiskInterruption | null): void {
    this.#interruption = interruption;
    this.#changesLeft = interruption?.after ?? 0;
    this.#counting = interruption?.fromNextFile === false;
  }

  #beforeChange(ofFiles = false): void {
    const interruption = this.#interruption;
    this.#counting ||= ofFiles;
    if (interruption === null || !this.#counting || this.#changesLeft-- > 0) return;
    interruption.die();
    throw new ProcessGone(`the process on ${this.directory} was killed during a disk operation`);
  }

  /** Returns the current process's handle to the disk. It throws `ProcessGone` once that process has died. */
  view(): LogFiles {
    const generation = this.#generation;
    const alive = (): SimDisk => {
      if (generation !== this.#generation) throw new ProcessGone(`the process on ${this.directory} has died`);
      return this;
    };
    return {
      directory: this.directory,
      list: () => alive().list(),
      create: (name) => alive().create(name),
      open: (name) => alive().open(name),
      openEndMark: () => alive().openEndMark(),
      remove: (name) => alive().remove(name),
      syncDirectory: () => alive().syncDirectory(),
      isLowOnSpace: (reserveShare) => alive().isLowOnSpace(reserveShare),
    };
  }

  /** Copies all segments, including unsynced data. */
  copy(): DiskCopy {
    return new Map(this.list().map((name) => [name, this.contents(name)]));
  }

  /** Returns the worst case after a power cut: only synced data, and no removed files. */
  syncedCopy(): DiskCopy {
    const segments = [...this.#files].map(([name, file]) => [name, file.durableToRead()] as const);
    return new Map(segments).set(END_MARK, this.#endMark.latest);
  }

  /** Durably replaces all files with the copy. No process may be running. */
  restore(copy: DiskCopy): void {
    this.#generation++;
    this.#files = new Map();
    this.#names = new Map();
    const mark = copy.get(END_MARK) ?? EMPTY;
    this.#endMark = { synced: mark, latest: mark };
    for (const [name, bytes] of copy) if (name !== END_MARK) this.#place(name, bytes);
  }

  /** The mark takes no space, and its writes do not count as disk operations. */
  openEndMark(): LogFile {
    const generation = this.#generation;
    const mark = (): { synced: Buffer; latest: Buffer } => {
      if (generation !== this.#generation) throw new ProcessGone('invariant: file used after its process crashed');
      return this.#endMark;
    };
    return {
      sizeBytes: () => mark().latest.length,
      read: (offset, length) => mark().latest.subarray(offset, offset + length),
      write: (buffers) => {
        mark().latest = Buffer.concat(buffers);
      },
      truncate: (length) => {
        mark().latest = mark().latest.subarray(0, length);
      },
      sync: () => {
        mark().synced = mark().latest;
      },
      close: () => {},
    };
  }

  create(name: string): LogFile {
    this.#beforeChange(true);
    if (this.#files.has(name)) throw Object.assign(new Error(`${name} exists`), { code: 'EEXIST' });
    this.#files.set(name, new SimFile());
    return this.open(name);
  }

  open(name: string): LogFile {
    return this.#handle(this.#file(name));
  }

  remove(name: string): void {
    this.#beforeChange(true);
    this.#file(name);
    this.#files.delete(name);
    this.#removed();
  }

  syncDirectory(): void {
    this.#beforeChange();
    this.#names = new Map(this.#files);
  }

  /** Simulates a power cut. */
  crash(): void {
    this.#newGeneration();
    const after = this.#survivingNames(this);
    for (const file of new Set(after.values())) file.reset(this.#survivors(file));
    // The mark's unsynced writes survive about half of the power cuts.
    const mark = this.syncs % 2 === 0 ? this.#endMark.latest : this.#endMark.synced;
    this.#endMark = { synced: mark, latest: mark };
    this.#files = after;
    this.#names = new Map(after);
  }

  /** Returns one possible result of a power cut, without changing the disk. */
  randomCrashCopy(random: Random): DiskCopy {
    const scratch = new SimDisk({ random, sectorBytes: this.#sectorBytes });
    const segments = [...scratch.#survivingNames(this)].map(
      ([name, file]) => [name, scratch.#survivors(file)] as const,
    );
    return new Map(segments).set(END_MARK, this.#endMark.latest);
  }

  #survivingNames(of: SimDisk): Map<string, SimFile> {
    const after = new Map<string, SimFile>();
    for (const name of new Set([...of.#names.keys(), ...of.#files.keys()])) {
      const before = of.#names.get(name);
      const now = of.#files.get(name);
      const file = before === now || this.#chance(0.5) ? now : before;
      if (file !== undefined) after.set(name, file);
    }
    return after;
  }

  /** Simulates a process kill. The page cache survives, so nothing is lost. */
  kill(): void {
    this.#newGeneration();
  }

  #newGeneration(): void {
    this.#generation++;
    this.#syncFailure = null;
    this.#syncFailed = false;
    this.#interruption = null;
  }

  /** The bytes as a new process would read them. */
  contents(name: string): Buffer {
    return Buffer.from(this.#file(name).bytes());
  }

  /** Durably replaces a file, for tests that corrupt it. */
  put(name: string, bytes: Buffer): void {
    this.#place(name, Buffer.from(bytes));
  }

  #place(name: string, bytes: Buffer): void {
    const file = this.#files.get(name) ?? new SimFile();
    file.reset(bytes);
    this.#files.set(name, file);
    this.#names.set(name, file);
  }

  flipBit(name: string, byte: number, bit: number): void {
    const file = this.#file(name);
    const bytes = Buffer.from(file.bytes());
    bytes[byte] = bytes[byte]! ^ (1 << bit);
    file.reset(bytes);
  }

  /** Flips a random bit somewhere. Returns where, or null if the disk is empty. */
  flipSomewhere(): { readonly name: string; readonly byte: number } | null {
    const names = this.list().filter((name) => this.#file(name).length > 0);
    const name = names[this.#below(names.length)];
    if (name === undefined) return null;
    const byte = this.#below(this.#file(name).length);
    this.flipBit(name, byte, this.#below(8));
    return { name, byte };
  }

  /** Makes the next sync of any file fail. */
  failNextSync(error: Error): void {
    this.#syncFailure = error;
  }

  /** Sets the disk capacity. A write that exceeds it is applied in part and fails with ENOSPC. */
  limitTo(capacityBytes: number): void {
    this.#capacityBytes = capacityBytes;
  }

  /** Reports low free space for as long as the predicate holds. */
  lowOnSpaceWhile(isShort: (reserveShare: number) => boolean): void {
    this.#isShort = isShort;
  }

  isLowOnSpace(reserveShare: number): boolean {
    return this.#isShort(reserveShare);
  }

  usedBytes(): number {
    let sum = 0;
    for (const file of this.#files.values()) sum += file.length;
    return sum;
  }

  /** An unlimited disk reports 1 TiB. */
  space(): { totalBytes: number; freeBytes: number } {
    const totalBytes = Math.min(Math.max(0, this.#capacityBytes), 2 ** 40);
    return { totalBytes, freeBytes: Math.max(0, totalBytes - this.usedBytes()) };
  }

  #file(name: string): SimFile {
    const file = this.#files.get(name);
    if (file === undefined) throw Object.assign(new Error(`${name} does not exist`), { code: 'ENOENT' });
    return file;
  }

  #handle(file: SimFile): LogFile {
    const generation = this.#generation;
    const alive = (): SimFile => {
      if (generation !== this.#generation) throw new ProcessGone('invariant: file used after its process crashed');
      return file;
    };
    const changing = (): SimFile => {
      alive();
      this.#beforeChange();
      return file;
    };
    return {
      sizeBytes: () => alive().length,
      read: (offset, length) => {
        const bytes = alive().read(offset, offset + length);
        this.bytesRead += bytes.length;
        return bytes;
      },
      write: (buffers, offset) => {
        let at = offset;
        for (const buffer of buffers) {
          this.#write(changing(), buffer, at);
          at += buffer.length;
        }
      },
      truncate: (length) => changing().truncate(length),
      sync: () => this.#sync(changing()),
      close: () => {},
    };
  }

  #write(file: SimFile, bytes: Uint8Array, offset: number): void {
    this.#writing?.(bytes, offset, file.unsyncedFrom);
    const growth = Math.max(0, offset + bytes.length - file.length);
    const freeBytes = Math.max(0, this.#capacityBytes - this.usedBytes());
    if (growth <= freeBytes) {
      file.write(bytes, offset);
      return;
    }
    file.write(bytes.subarray(0, Math.max(0, bytes.length - growth + freeBytes)), offset);
    throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
  }

  #sync(file: SimFile): void {
    this.#syncing?.();
    const failure = this.#syncFailure;
    this.#syncFailure = null;
    if (this.#syncFailed) this.#syncedAgain();
    if (failure !== null) {
      this.#syncFailed = true;
      file.failToSync();
      throw failure;
    }
    this.syncs++;
    file.sync();
  }

  /** Returns the file after a power cut: the synced image plus a random part of the later changes. */
  #survivors(file: SimFile): Buffer {
    let image = file.durable();
    const survivalRate = this.#chance(0.2) ? 1 : this.#random.next();
    // Sectors that missed a write. They cannot contain a later one.
    const left = new Set<number>();
    for (const change of file.changes) {
      if (change.kind === 'truncate') {
        if (this.#chance(survivalRate)) image = sized(image, change.length);
      } else {
        image = this.#writeSome(image, change, survivalRate, left);
      }
    }
    return image;
  }

  /** Applies random sectors of a write, and adds those it skips or tears to `left`. */
  #writeSome(
    image: Buffer,
    { offset, bytes }: { readonly offset: number; readonly bytes: Buffer },
    survivalRate: number,
    left: Set<number>,
  ): Buffer {
    let result = image;
    const torn = this.#chance(0.3) ? this.#below(bytes.length) : -1;
    for (let at = 0; at < bytes.length;) {
      const end = Math.min(bytes.length, at + this.#sectorBytes - ((offset + at) % this.#sectorBytes));
      const cut = torn >= at && torn < end ? torn : end;
      const sector = Math.floor((offset + at) / this.#sectorBytes);
      const written = this.#chance(survivalRate) && !left.has(sector);
      if (written) {
        if (offset + cut > result.length) result = sized(result, offset + cut);
        bytes.copy(result, offset + at, at, cut);
      }
      if (!written || cut < end) left.add(sector);
      at = end;
    }
    return result;
  }

  #chance(probability: number): boolean {
    return this.#random.next() < probability;
  }

  #below(limit: number): number {
    return Math.floor(this.#random.next() * limit);
  }
}

function* blocksOf(from: number, end: number): Generator<number> {
  for (let block = Math.floor(from / BLOCK_BYTES); block * BLOCK_BYTES < end; block++) yield block;
}

function sized(image: Buffer, length: number): Buffer {
  const result = Buffer.alloc(length);
  image.copy(result, 0, 0, Math.min(length, image.length));
  return result;
}
