/** Runs a node with one worker, or one worker of a node, until it is asked to stop or a fatal error occurs. */

import { parseAddress } from '../../../raft/transport/address.ts';
import { isFirstWorker, workerNameOf, workerNumberOf } from '../../../raft/transport/worker-id.ts';
import { DiskStalledError } from '../../cluster/peers/node-health.ts';
import type { NodeConfig } from '../../config/config.ts';
import { containerBytes } from '../../config/resources/process-limits.ts';
import { diskResponds } from '../../node/disk-probe.ts';
import { DATA_DIR_MODE } from '../../node/identity.ts';
import { startNode } from '../../node/index.ts';
import type { SupervisorLink } from '../../node/workers/supervisor-link.ts';
import { describeError } from '../common/errors.ts';
import { makeDirectory } from '../common/make-directory.ts';
import { info } from '../common/output.ts';
import { lowerBackgroundThreads } from './background-threads.ts';
import { limitGarbage } from './garbage-limit.ts';
import { DEV_CHILD_VARIABLE } from './runtime-flags.ts';
import { ORPHAN_GRACE_MS, repairLimitMs, shutdownLimitMs, waitForStop } from './stop-request.ts';
import { killProcess, startWatchdog } from './watchdog.ts';

/** The peer port of a further worker appears nowhere in the configuration. */
function peerPortNote(error: unknown, { id, listen }: NodeConfig): string {
  const isPeerPort = error instanceof Error && 'port' in error && error.port === parseAddress(listen.peer)?.port;
  const worker = workerNumberOf(id);
  return isPeerPort && worker > 1 ? ` (worker ${worker} listens on the port of listen.peer plus ${worker - 1})` : '';
}

/** Exits explicitly, because an open IPC channel would keep the process alive. */
function exitOnStartupError(error: unknown, config: NodeConfig, link: SupervisorLink | undefined): never {
  const { exitCode, line } = describeError(error);
  const text = line + peerPortNote(error, config);
  info(`quorate: ${link === undefined ? '' : `worker ${workerNameOf(config.id)} cannot start: `}${text}`);
  void link?.channel.call('failed', text);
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

async function start(config: NodeConfig, link: SupervisorLink | undefined): ReturnType<typeof startNode> {
  await checkDisk(config);
  makeDirectory(config.dataDir, DATA_DIR_MODE);
  // Without lower priorities, a node only has higher latency during background work.
  await lowerBackgroundThreads().catch(() => undefined);
  return startNode(config, { link, isDevelopment: process.env[DEV_CHILD_VARIABLE] === '1' });
}

/** Exits with 0 after a graceful shutdown, or 1 after a startup failure or fatal error. A stalled disk kills it. */
export async function runNode(config: NodeConfig, link?: SupervisorLink): Promise<never> {
  // Service managers and certificate tools send this to request a reload, which happens without it.
  process.on('SIGHUP', () => {});
  const stopRequested = link?.stopRequested.then(() => ({ kind: 'supervisor' }) as const) ?? waitForStop();
  // It is safe to exit during startup: no request has been acknowledged yet.
  const starting = start(config, link).catch((error: unknown) => exitOnStartupError(error, config, link));
  const started = await Promise.race([starting, stopRequested.then(() => null)]);
  if (started === null) process.exit(0);
  if (isFirstWorker(config.id)) info(`node ${config.id} listening on ${started.http}`);
  limitGarbage(
    Math.min(config.memoryBytes ?? Number.POSITIVE_INFINITY, containerBytes()) / (link?.assignment.memoryDivisor ?? 1),
  );
  const { stallTimeoutMs } = config.disk;
  if (stallTimeoutMs > 0) startWatchdog(config.id, stallTimeoutMs);
  const end = await Promise.race([
    stopRequested.then(async (reason) => {
      const repairMs = repairLimitMs(config);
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
    const { line } = describeError(end.error);
    info(`quorate: ${link === undefined ? `node ${config.id}` : `worker ${workerNameOf(config.id)}`} failed: ${line}`);
    void link?.channel.call('failed', line);
    if (end.error instanceof DiskStalledError) killProcess();
    process.exit(1);
  }
  if (stallTimeoutMs > 0) {
    setTimeout(() => {
      info(`quorate: node ${config.id} failed: the shutdown does not finish, probably because the disk has stalled`);
      killProcess();
    }, shutdownLimitMs(config));
  }
  if (end.kind === 'orphaned') setTimeout(() => process.exit(1), ORPHAN_GRACE_MS).unref();
  await started.close();
  // The IPC channel would keep the process alive.
  process.exit(0);
}
