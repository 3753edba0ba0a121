/**
 * Tells a long-running command when to stop. npm and npx run it through `sh -c` and forward signals only to that shell.
 * Some shells, such as dash, then exit without passing them on, so the shell's exit counts as a signal.
 */
import { basename } from 'node:path';

const POLL_MS = 200;
/** A terminal signals the whole process group, and npm forwards the same signal once more. */
const DUPLICATE_MS = 100;

/** False for a script that starts this program in the background, and for other programs that npm started. */
function isForegroundNpmScript(): boolean {
  const script = process.env['npm_lifecycle_script'] ?? '';
  return script.includes(basename(process.argv[1] ?? '')) && !/(?<![&>])&(?![&>])/.test(script);
}

const shellPid = isForegroundNpmScript() ? process.ppid : null;
let shellWatch: NodeJS.Timeout | undefined;

/** Sends this process SIGTERM when npm's shell exits. */
export function terminateWithNpm(): void {
  if (shellPid === null) return;
  shellWatch = setInterval(() => {
    if (process.ppid === shellPid) return;
    clearInterval(shellWatch);
    process.kill(process.pid, 'SIGTERM');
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
