/**
 * Records what a run has changed in an existing cluster, before it makes each change. The file is in the report
 * directory until everything is undone, so that `quorate chaos cleanup` can finish the work of a run that was killed.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import { InputError } from '../support/input-error.ts';

const FILE = 'cleanup.json';
const DONE_FILE = 'cleanup.done';

const schema = z.object({
  cluster_id: z.string(),
  endpoints: z.array(z.string()).min(1),
  /** The pattern keeps an edited file from deleting other keys. */
  prefix: z.string().regex(/^chaos\/[\w-]+\/$/),
  /** The shards that existed when the run began. */
  shards: z.array(z.string()),
  /** The slots that a plan of the run may have taken from the shard `home`. `to` is null if it splits off a new shard. */
  displaced: z.object({ slots: z.string(), home: z.string(), to: z.string().nullable() }).nullable(),
  /** The original preferred leader of each shard, if the run transfers leaders. */
  leaders: z.record(z.string(), z.string()),
  /** The fault that has not been healed. */
  fault: z.object({ node: z.string(), heal: z.string() }).nullable(),
});

export type Changes = z.infer<typeof schema>;

export class UndoLog {
  readonly #path: string;
  #changes: Changes;

  private constructor(directory: string, changes: Changes) {
    this.#path = join(directory, FILE);
    this.#changes = changes;
  }

  static existsIn = (directory: string): boolean => existsSync(join(directory, FILE));

  static isDoneIn = (directory: string): boolean => existsSync(join(directory, DONE_FILE));

  static create(directory: string, changes: Changes): UndoLog {
    const log = new UndoLog(directory, changes);
    log.update({});
    return log;
  }

  /** @throws InputError if the file is malformed */
  static open(directory: string): UndoLog {
    const path = join(directory, FILE);
    try {
      return new UndoLog(directory, schema.parse(JSON.parse(readFileSync(path, 'utf8'))));
    } catch (error) {
      throw new InputError(
        `${path}: ${error instanceof z.ZodError ? z.prettifyError(error) : (error as Error).message}`,
      );
    }
  }

  get changes(): Changes {
    return this.#changes;
  }

  /** Replaces the file atomically. */
  update(changes: Partial<Changes>): void {
    this.#changes = { ...this.#changes, ...changes };
    writeFileSync(`${this.#path}.tmp`, `${JSON.stringify(this.#changes, null, 1)}\n`, { flush: true });
    renameSync(`${this.#path}.tmp`, this.#path);
  }

  markDone(): void {
    renameSync(this.#path, join(dirname(this.#path), DONE_FILE));
  }
}
