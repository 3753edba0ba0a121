/**
 * Tells a long-running command when to stop. npm and npx run it through `sh -c` and forward signals only to that shell.
 * Some shells, such as dash, then exit without passing them on, so the shell's exit counts as a signal.
 */
import { basename } from 'node:path';

const IS_WINDOWS = process.platform === 'win32';
const POLL_MS = 200;
/** A terminal signals the whole process group, and npm forwards the same signal once more. */
const DUPLICATE_MS = 100;

/** False for a script that starts this program in the background, and for other programs that npm started. */
function isForegroundNpmScript(): boolean {
  const script = process.env['npm_lifecycle_script'] ?? '';
  // On Windows, `quorate` is a batch file instead of a link, so this process does not see that name.
  const names = [basename(process.argv[1] ?? ''), ...(IS_WINDOWS ? ['quorate'] : [])];
  return names.some((name) => script.includes(name)) && !/(?<![&>])&(?![&>])/.test(script);
}

const shellPid = isForegroundNpmScript() ? process.ppid : null;
let shellWatch: NodeJS.Timeout | undefined;

function isParentRunning(pid: number): boolean {
  try {
    // On Windows, an orphan keeps the id of its parent.
    return IS_WINDOWS ? process.kill(pid, 0) : process.ppid === pid;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ESRCH';
  }
}

/** Sends this process SIGTERM when npm's shell exits. */
export function terminateWithNpm(): void {
  if (shellPid === null) return;
  shellWatch = setInterval(() => {
    if (isParentRunning(shellPid)) return;
    clearInterval(shellWatch);
    // On Windows, a real signal would end the process without calling its listeners.
    if (!process.emit('SIGTERM', 'SIGTERM')) process.kill(process.pid, 'SIGTERM');
  }, POLL_MS).unref();
}

/** Resolves at the first of `signals`, and calls `onRepeat` for later ones. */
export function waitForSignal<S extends NodeJS.Signals>(
  signals: readonly S[],
  onRepeat: (signal: S) => void,
): Promise<void> {
  return new Promise((resolve) => {
    let firstMs: number | undefined;
    for (const signal of signals) {
      process.on(signal, () => {
        clearInterval(shellWatch);
        if (firstMs === undefined) firstMs = performance.now();
        else if (shellPid === null || performance.now() - firstMs > DUPLICATE_MS) onRepeat(signal);
        resolve();
      });
    }
  });
}
