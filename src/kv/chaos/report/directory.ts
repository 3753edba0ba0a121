/** The report directory. A run has it to itself, and never deletes or overwrites what an earlier run has left there. */
import {
  copyFileSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { UndoLog } from '../existing/undo-log.ts';
import { InputError } from '../support/input-error.ts';

export const EVENTS_FILE = 'events.json';
/** Holds the process id of the run that uses the directory. */
const LOCK_FILE = 'running.pid';
const NODE_LOG = /^n\d+\.log$/;
const REPORT_FILE = /^(events\.json|timeline\.html|history-.*\.jsonl|n\d+\.log|commands\.log|cleanup\.done)$/;

function isRunning(pid: number): boolean {
  try {
    return pid > 0 && pid !== process.pid && process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}

/** Removes the lock of a run that was killed. Throws `InputError` if the run is still going on. */
export function checkNotRunning(directory: string): void {
  const path = join(directory, LOCK_FILE);
  if (!existsSync(path)) return;
  const pid = Number(readFileSync(path, 'utf8'));
  if (isRunning(pid))
    throw new InputError(
      `${directory} is in use by the run with process id ${pid}; if that is another program, delete ${path}`,
    );
  rmSync(path);
}

/**
 * Creates the directory and locks it until this process exits. Moves an earlier report into a new subdirectory.
 * @throws InputError if it cannot be written, is in use, or belongs to a run that has not been cleaned up
 */
export function claimDirectory(directory: string, makeDirectory: (path: string) => void): void {
  const lock = join(directory, LOCK_FILE);
  try {
    makeDirectory(directory);
    checkNotRunning(directory);
    if (UndoLog.existsIn(directory))
      throw new Error(`an earlier run has not undone its changes; first run: quorate chaos cleanup ${directory}`);
    writeFileSync(lock, String(process.pid), { flag: 'wx' });
    process.once('exit', () => rmSync(lock, { force: true }));
    const earlier = readdirSync(directory).filter((name) => REPORT_FILE.test(name));
    if (earlier.length === 0) return;
    const kept = mkdtempSync(join(directory, `before-${timestamp()}-`));
    for (const name of earlier) renameSync(join(directory, name), join(kept, name));
  } catch (error) {
    throw new InputError(`--out: ${(error as Error).message}`);
  }
}

/** For example `20270104-153000`, in UTC. */
const timestamp = (): string => new Date().toISOString().slice(0, 19).replaceAll(/[-:]/g, '').replace('T', '-');

/** Returns the directory of a run without `--out`. */
export const defaultDirectory = (seed: string): string => join('chaos-report', `${timestamp()}-${seed}`);

/** Copies the logs of the nodes, including those of removed nodes, as far as the disk allows. */
export function keepLogs(directory: string, clusterDirectory: string): void {
  try {
    for (const name of readdirSync(clusterDirectory).filter((each) => NODE_LOG.test(each)))
      copyFileSync(join(clusterDirectory, name), join(directory, name));
  } catch {
    // The verdict has been printed, and a failure here must not replace its exit code.
  }
}
