/** Finds the journal that tells a repeated `restore --prefix` from a new one. */
import { accessSync, constants, mkdirSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Restorable } from '../../../tools/backup/archive/backup-reader.ts';
import { RestoreJournal } from '../../../tools/backup/restore-journal.ts';
import { CliError } from '../../common/errors.ts';

/** A restore must also work for a service account without a home, and in a container whose files are read-only. */
function journalDirectory(): string {
  try {
    const directory = join(process.env['XDG_STATE_HOME'] || join(homedir(), '.local/state'), 'quorate/restores');
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    accessSync(directory, constants.W_OK);
    return directory;
  } catch {
    return join(tmpdir(), `quorate-restores-${process.getuid?.()}`);
  }
}

/**
 * @param identity the cluster, the selection and the flags that decide what is written
 * @throws CliError if the same `--at`, such as `15m`, has come to mean another point since the first run
 */
export async function openJournal(
  identity: readonly unknown[],
  { manifest: { id, created } }: Restorable,
  { at, again }: { readonly at: string | undefined; readonly again: boolean },
): Promise<RestoreJournal> {
  const run = { backup: id, created, at: at ?? null, started: new Date().toISOString() };
  const journal = await RestoreJournal.open(journalDirectory(), identity, run);
  const first = again ? null : journal.firstRun;
  if (first?.backup === id && first.created === created) journal.continueFirstRun();
  else if (first !== null && first.at === at) {
    await journal[Symbol.asyncDispose]();
    throw new CliError(
      `this command restored the state of ${first.created} when it first ran, at ${first.started}; to repeat that ` +
        `restore, pass --at ${first.created}, or pass --again to restore ${created} and undo the writes since`,
    );
  }
  return journal;
}
