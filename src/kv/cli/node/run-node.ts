/** Runs a node until a signal arrives, its dev supervisor exits or a fatal error occurs. */

import { DiskStalledError } from '../../cluster/peers/node-health.ts';
import type { NodeConfig } from '../../config/config.ts';
import { containerBytes } from '../../config/resources/process-limits.ts';
import { diskResponds } from '../../node/disk-probe.ts';
import { DATA_DIR_MODE } from '../../node/identity.ts';
import { startNode } from '../../node/index.ts';
import { describeError } from '../common/errors.ts';
import { makeDirectory } from '../common/make-directory.ts';
import { info } from '../common/output.ts';
import { waitForSignal } from '../common/stop-signals.ts';
import { lowerBackgroundThreads } from './background-threads.ts';
import { limitGarbage } from './garbage-limit.ts';
import { DEV_CHILD_VARIABLE } from './runtime-flags.ts';
import { killProcess, startWatchdog } from './watchdog.ts';

/** Shutdown deadline when no supervisor is left to send SIGKILL. */
const ORPHAN_GRACE_MS = 4_000;
/** A graceful shutdown takes up to this long apart from its disk operations and `http.unready_delay_ms`. */
const SHUTDOWN_MS = 8_000;
/** The part of the grace period that a repair leaves for the shutdown, including its disk operations. */
const RESERVED_MS = SHUTDOWN_MS + 2_000;
/** Shell convention: 128 + signal number. */
const SIGNAL_EXIT = { SIGINT: 130, SIGTERM: 143 } as const;

type StopReason = { readonly kind: 'signal' } | { readonly kind: 'orphaned' };

/** Resolves when the node should shut down. A second signal exits immediately. */
function waitForStop(): Promise<StopReason> {
  return new Promise((resolve) => {
    const signalled = waitForSignal(['SIGINT', 'SIGTERM'], (signal) => process.exit(SIGNAL_EXIT[signal]));
    void signalled.then(() => resolve({ kind: 'signal' }));
    // The kernel closes the IPC channel when `quorate dev` exits, even by SIGKILL.
    if (process.env[DEV_CHILD_VARIABLE] !== '1' || process.channel === undefined) return;
    if (!process.connected) resolve({ kind: 'orphaned' });
    process.on('disconnect', () => resolve({ kind: 'orphaned' }));
  });
}

/** Exits explicitly, because an open IPC channel would keep the process alive. */
function exitOnStartupError(error: unknown): never {
  const { exitCode, line } = describeError(error);
  info(`quorate: ${line}`);
  process.exit(exitCode);
}

/** A supervisor restarts a node that exited because of a stall. It must not then hang without a word. */
async function checkDisk({ id, dataDir, disk: { stallTimeoutMs } }: NodeConfig): Promise<void> {
  if (stallTimeoutMs === 0) return;
  const timer = setTimeout(() => {
    info(`quorate: node ${id} failed: disk stalled: no progress for ${stallTimeoutMs} ms (disk.stall_timeout_ms)`);
    killProcess();
  }, stallTimeoutMs);
  await diskResponds(dataDir);
  clearTimeout(timer);
}

async function start(config: NodeConfig): ReturnType<typeof startNode> {
  await checkDisk(config);
  makeDirectory(config.dataDir, DATA_DIR_MODE);
  // Without lower priorities, a node only has higher latency during background work.
  await lowerBackgroundThreads().catch(() => undefined);
  return startNode(config, { isDevelopment: process.env[DEV_CHILD_VARIABLE] === '1' });
}

/** Exits with 0 after a graceful shutdown, or 1 after a startup failure or fatal error. A stalled disk kills it. */
export async function runNode(config: NodeConfig): Promise<never> {
  // Service managers and certificate tools send this to request a reload, which happens without it.
  process.on('SIGHUP', () => {});
  const stopRequested = waitForStop();
  // It is safe to exit during startup: no request has been acknowledged yet.
  const started = await Promise.race([start(config).catch(exitOnStartupError), stopRequested.then(() => null)]);
  if (started === null) process.exit(0);
  info(`node ${config.id} listening on ${started.http}`);
  limitGarbage(Math.min(config.memoryBytes ?? Number.POSITIVE_INFINITY, containerBytes()));
  const { stallTimeoutMs } = config.disk;
  if (stallTimeoutMs > 0) startWatchdog(config.id, stallTimeoutMs);
  const end = await Promise.race([
    stopRequested.then(async (reason) => {
      const repairMs = config.shutdown.graceMs - RESERVED_MS - config.http.unreadyDelayMs;
      if (reason.kind === 'signal' && repairMs > 0) await started.prepareStop(repairMs);
      return reason;
    }),
    started.closed.then(
      () => ({ kind: 'closed' as const }),
      (error: unknown) => ({ kind: 'failed' as const, error }),
    ),
  ]);
  if (end.kind === 'failed') {
    // After a failed write or fsync the disk state is unknown. Skip the graceful shutdown, which would write more.
    info(`quorate: node ${config.id} failed: ${describeError(end.error).line}`);
    if (end.error instanceof DiskStalledError) killProcess();
    process.exit(1);
  }
  if (stallTimeoutMs > 0) {
    setTimeout(
      () => {
        info(`quorate: node ${config.id} failed: the shutdown does not finish, probably because the disk has stalled`);
        killProcess();
      },
      SHUTDOWN_MS + config.http.unreadyDelayMs + stallTimeoutMs,
    );
  }
  if (end.kind === 'orphaned') setTimeout(() => process.exit(1), ORPHAN_GRACE_MS).unref();
  await started.close();
  // The IPC channel would keep the process alive.
  process.exit(0);
}
