/**
 * A disk that forgets, in memory and under a seed: the simulator's `LogFiles`.
 *
 * What was not synced survives a crash sector by sector at random, in no order, each as it was at some time since the last sync; and one
 * sector of each write may be torn in its middle. Names survive only once the directory was synced, likewise at random before that.
 *
 * A sync that fails takes the blocks for clean that it has not written, as ext4 and XFS do: whoever reads sees them, no later sync writes
 * them unless they are written to again, and a power cut takes them away (Rebello et al., ATC'20).
 */
import type { Random } from '../../src/raft/index.js';
import type { LogFile, LogFiles } from '../../src/raft/log/index.js';
import { ProcessGone } from './process-gone.js';

export interface SimDiskOptions {
  readonly random: Random;
  /** What the device writes as a whole. Default 512. */
  readonly sectorBytes?: number;
  /** For error messages. */
  readonly name?: string;
  /** A process has synced once more after a sync that failed, which it must never rely on (F33). */
  readonly syncedAgain?: () => void;
  /** A process is about to sync a file: a power cut would find more to lose than at any time since the last sync. */
  readonly syncing?: () => void;
  /** A process has removed a file. */
  readonly removed?: () => void;
  /** A process is about to write to a file that is synced below `unsyncedFrom`, which may be Infinity. */
  readonly writing?: (bytes: Uint8Array, offset: number, unsyncedFrom: number) => void;
}

/** What a process did to a file since its last sync, and what was there before, so that it can be taken back. */
type Change = (
  | { readonly kind: 'write'; readonly offset: number; readonly bytes: Buffer }
  | { readonly kind: 'truncate'; readonly length: number }
) & { readonly lengthBefore: number; readonly before: Buffer };

/** Bytes that are written as they were, such as the beginning of a block that goes to the disk again, no power cut can change. */
function firstChanged(change: Change): number {
  if (change.kind === 'truncate') return change.length;
  const first = change.bytes.findIndex((byte, i) => byte !== change.before[i]);
  return first < 0 ? Number.POSITIVE_INFINITY : change.offset + first;
}

const EMPTY = Buffer.alloc(0);
/** What a file system writes as a whole: the least that ext4 can have. */
const BLOCK_BYTES = 1024;

/**
 * A file as the process sees it, and what a power cut would leave of it. A log syncs thousands of times what is lost in a
 * handful of crashes: so only the process's view is kept, and the synced one is made of it when somebody asks.
 */
class SimFile {
  #content: Buffer = EMPTY;
  /** Somebody else has the same bytes: they are copied before they change. */
  #shared = false;
  length = 0;
  changes: Change[] = [];
  /** What is on the disk instead of blocks that count as written and are not, by number. */
  readonly #unwritten = new Map<number, Buffer>();

  bytes(): Buffer {
    return this.#content.subarray(0, this.length);
  }

  get unsyncedFrom(): number {
    return this.changes.reduce((least, change) => Math.min(least, firstChanged(change)), Number.POSITIVE_INFINITY);
  }

  /** As of the last sync: a copy. */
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

  /** The same for who only reads it. Most files have not changed since their last sync: those are not copied. */
  durableToRead(): Buffer {
    if (this.changes.length > 0 || this.#unwritten.size > 0) return this.durable();
    this.#shared = true;
    return this.bytes();
  }

  /** A copy of what there is of these. */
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

  /** The length is metadata, which the journal keeps apart from the blocks. */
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

  /** Blocks are written whole: what of them only looked as if it was on the disk is on its way there again. */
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

  /** Holds just these bytes, durably. They are taken as they are, and never changed. */
  reset(bytes: Buffer): void {
    this.#content = bytes;
    this.#shared = true;
    this.length = bytes.length;
    this.changes = [];
    this.#unwritten.clear();
  }

  /** Doubles, so that a file that grows a little at a time is rarely copied. What is beyond the length is zero. */
  #reserve(need: number): void {
    const has = this.#content.length;
    if (need <= has && !this.#shared) return;
    const grown = Buffer.alloc(need <= has ? has : Math.max(need, 2 * has));
    this.#content.copy(grown);
    this.#content = grown;
    this.#shared = false;
  }
}

/** The end of a process amid what it asks of its disk, which is many things for one step of a log. */
export interface DiskInterruption {
  /** Writes, truncations, syncs, files made and removed that it may still ask for. */
  readonly after: number;
  /** Counted from when a file is made or removed next, not from now: of what a log does to its disk that is the rare part. */
  readonly fromNextFile: boolean;
  /** Must end in `crash` or `kill`. */
  readonly die: () => void;
}

/** What each file looks like to a process, by name. */
export type DiskCopy = ReadonlyMap<string, Buffer>;

export class SimDisk implements LogFiles {
  readonly directory: string;
  readonly #random: Random;
  readonly #sectorBytes: number;
  #files = new Map<string, SimFile>();
  /** The directory as of its last sync. */
  #names = new Map<string, SimFile>();
  #capacityBytes = Number.POSITIVE_INFINITY;
  #isShort = (): boolean => false;
  /** What the file system says to who asks before it writes. */
  nearlyFull = false;
  readonly #syncedAgain: () => void;
  readonly #syncing: SimDiskOptions['syncing'];
  readonly #removed: () => void;
  readonly #writing: SimDiskOptions['writing'];
  #syncFailure: Error | null = null;
  /** In this life of the process. */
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

  /** Grows with each crash; files opened before it are dead. */
  get generation(): number {
    return this.#generation;
  }

  list(): string[] {
    return [...this.#files.keys()];
  }

  /**
   * The process dies when it asks for one change too many. Its code goes on with an error, as the code of a process that is
   * killed does not: but nothing that it does then reaches the disk.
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
    throw new ProcessGone(`the process on ${this.directory} has died amid a step`);
  }

  /** What a process of this generation sees of it: nothing, once it is dead. */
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
      remove: (name) => alive().remove(name),
      syncDirectory: () => alive().syncDirectory(),
      isLowOnSpace: () => alive().isLowOnSpace(),
    };
  }

  /** As a process would read it now, which includes what a power cut could still take away. */
  copy(): DiskCopy {
    return new Map(this.list().map((name) => [name, this.contents(name)]));
  }

  /** The least that a power cut would leave of it now: what is synced, and no name of what was removed. */
  syncedCopy(): DiskCopy {
    return new Map([...this.#files].map(([name, file]) => [name, file.durableToRead()]));
  }

  /** The copy, and nothing else, is what is there, durably (F26). No process may run. */
  restore(copy: DiskCopy): void {
    this.#generation++;
    this.#files = new Map();
    this.#names = new Map();
    for (const [name, bytes] of copy) this.#place(name, bytes);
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

  /** A power cut. */
  crash(): void {
    this.#newGeneration();
    const after = this.#survivingNames(this);
    for (const file of new Set(after.values())) file.reset(this.#survivors(file));
    this.#files = after;
    this.#names = new Map(after);
  }

  /** What a power cut would leave of it now, by the luck of `random`. Changes nothing. */
  randomCrashCopy(random: Random): DiskCopy {
    const scratch = new SimDisk({ random, sectorBytes: this.#sectorBytes });
    return new Map([...scratch.#survivingNames(this)].map(([name, file]) => [name, scratch.#survivors(file)]));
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

  /** The process dies, the machine does not: nothing is lost. */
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

  /** Puts a file there, durably: for tests that cut, flip and tear. */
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

  /** The next sync, of any file, fails with this. */
  failNextSync(error: Error): void {
    this.#syncFailure = error;
  }

  /** Writes that would make the files longer than this in all fail with ENOSPC, after a part of them. */
  limitTo(capacityBytes: number): void {
    this.#capacityBytes = capacityBytes;
  }

  /** What else is on the disk leaves little room, as long as this holds. */
  lowOnSpaceWhile(isShort: () => boolean): void {
    this.#isShort = isShort;
  }

  isLowOnSpace(): boolean {
    return this.#isShort();
  }

  usedBytes(): number {
    let sum = 0;
    for (const file of this.#files.values()) sum += file.length;
    return sum;
  }

  #file(name: string): SimFile {
    const file = this.#files.get(name);
    if (file === undefined) throw Object.assign(new Error(`${name} does not exist`), { code: 'ENOENT' });
    return file;
  }

  #handle(file: SimFile): LogFile {
    const generation = this.#generation;
    const alive = (): SimFile => {
      if (generation !== this.#generation)
        throw new ProcessGone('invariant: a file of a process that has crashed is used');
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

  /** The file after a power cut: the synced image, and of each later change what luck makes of it. */
  #survivors(file: SimFile): Buffer {
    let image = file.durable();
    const survivalRate = this.#chance(0.2) ? 1 : this.#random.next();
    // A sector goes to the disk as it is: none has a later write and lacks an earlier one.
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

  /** `left`: the sectors that are not written any more. */
  #writeSome(
    image: Buffer,
    { offset, bytes }: { readonly offset: number; readonly bytes: Buffer },
    survivalRate: number,
    left: Set<number>,
  ): Buffer {
    let result = image;
    const torn = this.#chance(0.3) ? this.#below(bytes.length) : -1;
    for (let at = 0; at < bytes.length; ) {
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
