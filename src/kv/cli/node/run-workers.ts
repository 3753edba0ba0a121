/** Runs a node with several workers: this process supervises them, and holds the ports that they share. */
import cluster from 'node:cluster';
import { fileURLToPath } from 'node:url';
import type { NodeConfig } from '../../config/config.ts';
import { createStdoutLogger } from '../../telemetry/stdout-logger.ts';
import { launcherWithParentDeath } from './parent-death.ts';
import { ALLOCATOR_VARIABLES, missingFlags, NODE_FLAGS } from './runtime-flags.ts';
import { ORPHAN_GRACE_MS, repairLimitMs, shutdownLimitMs, waitForStop } from './stop-request.ts';
import type { WorkerCounts } from './worker-counts.ts';
import { WorkerSupervisor } from './worker-supervisor.ts';

/** The build puts it beside this module. */
const WORKER = new URL('./node-worker.ts', import.meta.url);

/** Exits with 0 after a graceful shutdown, or with 1 if the first worker cannot start. */
export async function runWorkers(config: NodeConfig, counts: WorkerCounts): Promise<never> {
  // Service managers and certificate tools send this to request a reload, which happens without it.
  process.on('SIGHUP', () => {});
  // The other policy lets the kernel choose, which favours a few workers, and also chooses a worker that is stuck.
  cluster.schedulingPolicy = cluster.SCHED_RR;
  const log = createStdoutLogger(config.id, config.log.level);
  const launcher = launcherWithParentDeath();
  // `cluster.fork` has no option for the executable. This process starts nothing else.
  if (launcher !== null) process.execPath = launcher.path;
  else if (process.platform === 'linux')
    log.warn({}, 'without setpriv of util-linux, a worker that is stopped survives a SIGKILL of the node');
  cluster.setupPrimary({
    exec: fileURLToPath(WORKER),
    args: [],
    execArgv: [...(launcher?.args ?? []), ...missingFlags(NODE_FLAGS), ...process.execArgv],
    serialization: 'advanced',
    windowsHide: true,
  });
  const supervisor = new WorkerSupervisor({
    config,
    counts,
    log,
    // A failed send, as to a worker that has just died, is no reason to end the node.
    spawn: () => cluster.fork({ ...ALLOCATOR_VARIABLES, ...process.env }).on('error', () => {}).process,
  });
  // Covers a second signal and an uncaught error, also without the launcher.
  process.on('exit', () => supervisor.kill());
  const stopRequested = waitForStop();
  supervisor.start();
  const reason = await Promise.race([stopRequested, supervisor.failedToStart]);
  if (reason === undefined) {
    // The worker has printed the cause. The others end with this process.
    process.exit(1);
  }
  const repairMs = reason.kind === 'signal' ? repairLimitMs(config) : 0;
  if (repairMs > 0) await supervisor.prepareStop(repairMs);
  const hangsAfterMs =
    config.disk.stallTimeoutMs > 0
      ? shutdownLimitMs(config)
      : Math.max(shutdownLimitMs(config), config.shutdown.graceMs);
  await supervisor.stop(reason.kind === 'orphaned' ? ORPHAN_GRACE_MS : hangsAfterMs);
  process.exit(0);
}
