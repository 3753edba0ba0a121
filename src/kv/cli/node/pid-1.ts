/**
 * Makes signals work for the first process of a container. The kernel discards the signals that PID 1 has no handler
 * for, and even the SIGKILL that it sends to itself.
 */

const STOP_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const;
/** Node.js uses the additional signals for its debugger and for diagnostic reports. */
const FORWARDED_SIGNALS = [...STOP_SIGNALS, 'SIGUSR1', 'SIGUSR2'] as const;

/** Shell convention: 128 + signal number. */
const exitCodeOf = (signal: NodeJS.Signals): number =>
  128 + process.getBuiltinModule('node:os').constants.signals[signal];

/**
 * Runs the same command line in a child process, forwards signals to it, and exits as it does. A node needs this,
 * because only SIGKILL ends it when its disk has stalled; see watchdog.ts.
 */
export function runAsInit(): void {
  // An import would make every command load this module.
  const { spawn } = process.getBuiltinModule('node:child_process');
  for (const signal of FORWARDED_SIGNALS) {
    // A module that is preloaded into both processes must react only in the child.
    process.removeAllListeners(signal).on(signal, () => child.kill(signal));
  }
  const child = spawn(process.execPath, [...process.execArgv, ...process.argv.slice(1)], {
    // The child detects the exit of `quorate dev` or a test by the end of the IPC channel.
    stdio: process.connected ? [0, 1, 2, 'ipc'] : 'inherit',
    // In the same process group, the child would get Ctrl-C twice, and skip its graceful shutdown.
    detached: true,
  });
  process.on('disconnect', () => child.connected && child.disconnect());
  child.on('exit', (code, signal) => process.exit(code ?? exitCodeOf(signal!)));
}

/** Lets a signal end a command that has no listener for it, as the signal does outside a container. */
export function exitOnUnhandledSignals(): void {
  for (const signal of STOP_SIGNALS)
    process.on(signal, () => process.listenerCount(signal) === 1 && process.exit(exitCodeOf(signal)));
}
