/**
 * Finds out whether restore points can be restored, from the checksums of all files that they need. It reads a base or
 * an earlier point only once, and only when a point that depends on it is queried.
 */
import { readStoredFile } from '../archive/backup-reader.ts';
import { isDamage } from '../archive/manifest.ts';
import { folderOf, readAhead, type Storage } from '../archive/target.ts';
import { type Entry, missingFile } from './catalog.ts';
import { checkBase } from './chain-check.ts';
import { corruptionMarker, type Point, pointFolder, readPoint, type StoredPoint } from './point-file.ts';

/** What is known about one point. */
interface Findings {
  /** The checksums of the point's file, and of the file that it follows. */
  readonly sha256?: string;
  readonly previousSha256?: string | undefined;
  /** Each point stores all leases, so damage to those files affects no other point. */
  readonly leaseProblem?: string | null;
  readonly hasIntactChanges?: true;
  /** What prevents the restore of this point and the rest of its chain. Undefined until the chain has been checked. */
  readonly problem?: string | null;
}

/** Resolves to the description of the damage for which a check fails, or to null. */
const damageIn = (check: Promise<unknown>): Promise<string | null> =>
  check.then(
    () => null,
    (error: unknown) => (isDamage(error) ? error.message : Promise.reject(error)),
  );

export class Restorability {
  readonly #storage: Storage;
  readonly #secret: Buffer | null;
  readonly #onFile: () => void;
  readonly #findings = new Map<Entry, Findings>();

  constructor(storage: Storage, secret: Buffer | null, onFile: () => void) {
    this.#storage = storage;
    this.#secret = secret;
    this.#onFile = onFile;
  }

  /** Like `readPoint`, but saves `obstacleTo` from reading the point again. */
  async read(entry: Entry): Promise<StoredPoint> {
    const point = await readPoint(this.#storage, entry.name, this.#secret);
    const leaseProblem = await damageIn(this.#checkFiles(entry, point, 'leases'));
    this.#note(entry, { sha256: point.sha256, previousSha256: point.previous?.sha256, leaseProblem });
    return point;
  }

  /** Records that the caller has read all changes of a point. */
  confirmChanges(entry: Entry): void {
    this.#note(entry, { hasIntactChanges: true });
  }

  /**
   * Resolves to the reason why a point cannot be restored, or to null.
   * @throws BackupError if the key is wrong or the storage fails
   */
  async obstacleTo(last: Entry): Promise<string | null> {
    const unchecked: Entry[] = [];
    for (
      let entry: Entry | null = last;
      entry && this.#findings.get(entry)?.problem === undefined;
      entry = entry.previous
    )
      unchecked.push(entry);
    const check = async (entry: Entry) => ({ entry, own: await this.#ownProblem(entry) });
    for await (const { entry, own } of readAhead(unchecked.reverse(), check)) {
      const before = entry.previous && this.#findings.get(entry.previous)!;
      const follows = before === null || before.sha256 === this.#findings.get(entry)?.previousSha256;
      const link = follows ? null : `${entry.previous!.name} is not the file that ${entry.name} follows`;
      this.#note(entry, { problem: before?.problem ?? own ?? link });
      this.#onFile();
    }
    const { problem, leaseProblem } = this.#findings.get(last)!;
    return problem ?? leaseProblem ?? null;
  }

  /** Checks a point without the earlier points. */
  async #ownProblem(entry: Entry): Promise<string | null> {
    const { chain, previous, span, name } = entry;
    if (chain.base === null && previous === null)
      return missingFile(this.#storage, this.#secret, chain).catch((error) => damageIn(Promise.reject(error)));
    if (span === null) return `${corruptionMarker(name)} marks it as corrupt`;
    const check = async (): Promise<void> => {
      if (!this.#findings.get(entry)?.hasIntactChanges)
        await this.#checkFiles(entry, await this.read(entry), 'changes');
      if (previous === null) await checkBase(this.#storage, chain.base!, this.#secret, this.#onFile);
    };
    return damageIn(check());
  }

  /** The first point of a chain is restored from its base, and needs no files of its own. */
  async #checkFiles({ previous, order }: Entry, { files }: Point, part: 'changes' | 'leases'): Promise<void> {
    const folder = folderOf(this.#storage, pointFolder(order));
    for (const file of previous === null ? [] : files) if (file.shard === part) await readStoredFile(folder, file);
  }

  #note(entry: Entry, findings: Findings): void {
    this.#findings.set(entry, { ...this.#findings.get(entry), ...findings });
  }
}
