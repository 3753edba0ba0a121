/** Chooses and verifies the restore points of a target. Every method rejects with `BackupError`. */
import type { ProgressListener } from '../archive/backup-reader.ts';
import { isDamage } from '../archive/manifest.ts';
import { BackupError, type Storage } from '../archive/target.ts';
import {
  type Catalog,
  type Chain,
  type Entry,
  missingFile,
  readCatalog,
  type Span,
  spansOf,
  timeText,
} from './catalog.ts';
import { readLastPoints, readOwnerFile } from './ownership.ts';
import { baseFolder, parseName, pointFolder, readPoint, type StoredPoint } from './point-file.ts';
import { PointReader } from './point-reader.ts';

export class RestorePoints {
  readonly catalog: Catalog;
  readonly spans: readonly Span[];
  readonly storage: Storage;
  readonly secret: Buffer | null;

  private constructor(storage: Storage, secret: Buffer | null, catalog: Catalog) {
    this.catalog = catalog;
    this.spans = spansOf(catalog);
    this.storage = storage;
    this.secret = secret;
  }

  /** Resolves to null if the target has no points. */
  static async find(storage: Storage, secret: Buffer | null): Promise<RestorePoints | null> {
    const catalog = await readCatalog(storage, secret);
    return catalog.entries.length === 0 ? null : new RestorePoints(storage, secret, catalog);
  }

  /**
   * Opens the newest point at or before a Unix time, or with null the newest of all. It never falls back to an older
   * point because that one is damaged: the operator must choose to lose the writes in between.
   */
  async open(atMs: number | null, onProgress?: ProgressListener): Promise<PointReader> {
    const entry = await (atMs === null ? this.#newest() : this.#at(atMs));
    return PointReader.open(this.storage, entry, this.secret, onProgress);
  }

  /** Skips the points whose first base is still being copied, or never was. */
  async #newest(): Promise<Entry> {
    const chains = this.catalog.chains.toSorted((a, b) => b.entries.at(-1)!.order - a.entries.at(-1)!.order);
    for (const chain of await this.#ofLatestOwner(chains)) {
      const last = chain.entries.at(-1)!;
      if (chain.base !== null) return last;
      if (this.spans.length === 0 || (await this.#isBroken(chain)))
        throw this.#outside(last.createdMs, await this.#missingFile(chain));
    }
    throw new Error('invariant: a span has no restorable chain');
  }

  async #at(atMs: number): Promise<Entry> {
    const entries = this.catalog.entries.toSorted((a, b) => a.createdMs - b.createdMs);
    if (this.spans.some(({ fromMs, toMs }) => fromMs <= atMs && atMs <= toMs)) {
      const earlier = entries.filter(({ createdMs, span }) => createdMs <= atMs && span !== null && atMs <= span.toMs);
      // The exact time of a point names that point, also one of a former owner.
      if (earlier.at(-1)!.createdMs === atMs) return earlier.at(-1)!;
      const chains = await this.#ofLatestOwner([...new Set(earlier.map(({ chain }) => chain))]);
      return earlier.findLast(({ chain }) => chains.includes(chain))!;
    }
    const at = entries.findLastIndex(({ createdMs }) => createdMs <= atMs);
    const [before, after] = [entries[at], entries[at + 1]];
    if (before === undefined) throw this.#outside(atMs);
    if (before.chain.base === null) throw this.#outside(atMs, await this.#missingFile(before.chain));
    const between = after && (await this.#read(after).catch(() => null))?.previous?.name;
    if (between && between !== before.name && parseName(between)!.createdMs <= atMs)
      throw this.#outside(atMs, `${between} is missing`);
    // The last point of a span stands for the time until the next one was due. Nothing shows whether later points were
    // never written or have been lost, so the operator must choose to lose the writes since.
    const { interval_ms: intervalMs } = await this.#read(before);
    if (atMs - before.createdMs > intervalMs) {
      const cause = 'it is outside the restorable spans, because points are missing or were never written';
      const advice =
        before.span === null ? '' : `; for the last state before it, pass --at ${timeText(before.createdMs)}`;
      throw this.#outside(atMs, cause + advice);
    }
    return before;
  }

  #outside(atMs: number, cause = 'it is outside the restorable spans'): BackupError {
    const nearest = [
      this.spans.findLast(({ fromMs }) => fromMs <= atMs),
      this.spans.find(({ fromMs }) => fromMs > atMs),
    ];
    const texts = nearest.flatMap((span) => (span ? `${timeText(span.fromMs)} to ${timeText(span.toMs)}` : []));
    const hasBase = this.catalog.bases.values().some(({ problem }) => problem === null);
    const none = hasBase ? 'no point can be restored' : 'no full backup is complete';
    const choice = texts.length === 0 ? none : `nearest restorable: ${texts.join(' and ')}`;
    return new BackupError(`cannot restore the state of ${timeText(atMs)}: ${cause}; ${choice}`);
  }

  /** Reads every file. Resolves to the first problem of each damaged chain. */
  async verify(onProgress?: ProgressListener): Promise<string[]> {
    const { entries, bases } = this.catalog;
    const continued = new Set(entries.map(({ previous }) => previous));
    const ends = entries.filter((entry) => !continued.has(entry));
    const problems = [...bases.values()].flatMap((base) =>
      base.hasManifest && base.problem ? base.path + base.problem : [],
    );
    await readOwnerFile(this.storage, (problem) => problems.push(problem));
    for (const [i, end] of ends.entries()) {
      const problem = await this.#verifyUpTo(end, (share) => onProgress?.((i + share) / ends.length)).catch(
        (error: unknown) => {
          if (isDamage(error)) return error.message;
          throw error;
        },
      );
      // A chain may expire while it is being read. Its last point is then the first file to be deleted.
      if (problem !== null && (await this.storage.get(pointFolder(end.order) + end.name))) problems.push(problem);
    }
    return [...new Set(problems)];
  }

  async #verifyUpTo(end: Entry, onProgress: ProgressListener): Promise<string | null> {
    const { chain } = end;
    if (chain.base === null) return (await this.#isBroken(chain)) ? this.#missingFile(chain) : null;
    await (await PointReader.open(this.storage, end, this.secret)).verify(onProgress, true);
    return null;
  }

  /** True if a chain without a base could once be restored. */
  async #isBroken({ entries }: Chain): Promise<boolean> {
    const base = this.catalog.bases.get(baseFolder(parseName(entries[0]!.name)!));
    return base?.hasManifest || (await this.#read(entries.at(-1)!)).had_base;
  }

  #missingFile(chain: Chain): Promise<string> {
    return missingFile(this.storage, this.secret, chain);
  }

  /**
   * Omits the chains of former owners, if a later owner has a restorable chain. After a takeover, a former owner's last
   * point can arrive late, or have a later date because its clock was ahead.
   */
  async #ofLatestOwner(chains: readonly Chain[]): Promise<Chain[]> {
    const lastPoints = await readLastPoints(this.storage, this.secret, chains.length > 1 ? chains : []);
    const latest = Math.max(...[...lastPoints].map(([{ base }, { generation }]) => (base === null ? 0 : generation)));
    return chains.filter((chain) => (lastPoints.get(chain)?.generation ?? latest) >= latest);
  }

  #read({ name }: Entry): Promise<StoredPoint> {
    return readPoint(this.storage, name, this.secret);
  }
}
