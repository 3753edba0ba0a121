/**
 * Remembers what the first run of a prefix's restore found, so that a later run leaves alone what clients have changed
 * since. The token may have access only to the restored keys, so the journal is on this host instead of in the cluster.
 * It is a LevelDB, because it has a row for each live key of the prefix, and because that locks out a concurrent run.
 */
import { hash } from 'node:crypto';
import { readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { Level } from 'level';

const KEEP_MS = 7 * 24 * 60 * 60 * 1_000;
/** No user's key is empty. */
const FIRST_RUN_KEY = Buffer.alloc(0);
/** Stands for the revision of a key that the restore has created, and equals none. */
const CREATED = 'created';

export interface FirstRun {
  /** The ID and the time of the backup or restore point. */
  readonly backup: string;
  readonly created: string;
  /** The time that the operator asked for, as typed. */
  readonly at: string | null;
  readonly started: string;
}

export class RestoreJournal implements AsyncDisposable {
  readonly #db: Level<Buffer, string>;
  readonly #run: FirstRun;
  #hasBaseline = false;

  private constructor(db: Level<Buffer, string>, run: FirstRun) {
    this.#db = db;
    this.#run = run;
  }

  /**
   * Deletes the journals in `directory` that have not been used for a week, and opens that of one restore.
   * @param directory must exist, and be safe from other users
   * @param identity everything that makes two commands the same restore, except the backup
   * @param run is recorded if this becomes the first run
   */
  static async open(directory: string, identity: readonly unknown[], run: FirstRun): Promise<RestoreJournal> {
    for (const path of (await readdir(directory)).map((name) => join(directory, name)))
      if ((await stat(path)).mtimeMs < Date.parse(run.started) - KEEP_MS) await rm(path, { recursive: true });
    const path = join(directory, hash('sha256', JSON.stringify(identity)).slice(0, 32));
    const db = new Level<Buffer, string>(path, { keyEncoding: 'buffer' });
    await db.open().catch(({ cause }: { cause: NodeJS.ErrnoException }) => {
      if (cause.code === 'LEVEL_LOCKED') throw new Error('the same restore is already running on this host');
      throw new Error(`cannot open the restore's journal in ${path}: ${cause.message}`);
    });
    return new RestoreJournal(db, run);
  }

  /** The run that has completed the journal, whichever backup it restored. Null if there is none. */
  get firstRun(): FirstRun | null {
    const text = this.#db.getSync(FIRST_RUN_KEY);
    return text === undefined ? null : (JSON.parse(text) as FirstRun);
  }

  /** True once this run has revisions to compare with: it has continued the first run, or recorded all live keys. */
  get hasBaseline(): boolean {
    return this.#hasBaseline;
  }

  /** Makes this run a repetition of `firstRun`. Otherwise it replaces the journal, unless it is a dry run. */
  continueFirstRun(): void {
    this.#hasBaseline = true;
  }

  /** Replaces the journal with the live keys and their revisions. Call it before the first write. */
  async record(pages: AsyncIterable<Iterable<readonly [key: Buffer, revision: string]>>): Promise<void> {
    // The empty key is the first to be deleted, so a partial journal never counts as complete.
    await this.#db.clear();
    for await (const page of pages) await this.#put(page);
    await this.#db.batch([{ type: 'put', key: FIRST_RUN_KEY, value: JSON.stringify(this.#run) }], { sync: true });
    this.#hasBaseline = true;
  }

  /** Without this, a key that a client deletes again would look as if the restore had not reached it yet. */
  recordCreated(keys: readonly Buffer[]): Promise<void> {
    return this.#put(keys.map((key) => [key, CREATED]));
  }

  /** @param revision null if the key is absent */
  hasChanged(key: Buffer, revision: string | null): boolean {
    return this.#hasBaseline && (this.#db.getSync(key) ?? null) !== revision;
  }

  #put(rows: Iterable<readonly [Buffer, string]>): Promise<void> {
    return this.#db.batch(Array.from(rows, ([key, value]) => ({ type: 'put', key, value })));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#db.close();
  }
}
