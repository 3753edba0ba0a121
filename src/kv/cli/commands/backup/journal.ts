/** Finds the journal that tells a repeated `restore --prefix` from a new one. */
import { accessSync, constants, lstatSync, mkdirSync } from 'node:fs';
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
    return temporaryJournalDirectory();
  }
}

/**
 * A repeated restore must find this directory, so its name is predictable. Another user who creates it first could read
 * the keys' names, make the restore skip keys, or link to a directory whose old files the restore would then delete.
 */
function temporaryJournalDirectory(): string {
  const uid = process.getuid?.();
  const directory = join(tmpdir(), `quorate-restores-${uid}`);
  if (lstatSync(directory, { throwIfNoEntry: false }) === undefined)
    mkdirSync(directory, { recursive: true, mode: 0o700 });
  const stats = lstatSync(directory);
  // Windows reports neither owners nor modes, but gives each user a temporary directory.
  if (stats.isDirectory() && (uid === undefined || (stats.uid === uid && (stats.mode & 0o077) === 0))) return directory;
  throw new CliError(
    `cannot keep the restore's journal in ${directory}: it must be a directory that you own and others cannot access, ` +
      'and not a link; remove it, or set XDG_STATE_HOME to a writable directory',
  );
}

/**
 * @param identity the cluster, the selection and the flags that decide what is written
 * @throws CliError if the same `--at`, such as `15m`, has come to mean another point since the first run, or if there is
 * no safe place for the journal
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
