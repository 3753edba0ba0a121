/**
 * The life of a node's process: up to a signal, the end of its supervisor, or a reason why it cannot go on.
 */

import type { NodeConfig } from '../../config/config.js';
import { startNode } from '../../node/index.js';
import { describeError } from '../common/errors.js';
import { makeDirectory } from '../common/make-directory.js';
import { info } from '../common/output.js';
import { DEV_CHILD_VARIABLE } from './runtime-flags.js';

/** How long a node may take to stop when nobody is left to kill it. */
const ORPHAN_GRACE_MS = 4_000;
/** 128 + SIGINT or SIGTERM, as shells count. */
const SIGNAL_EXIT = { SIGINT: 130, SIGTERM: 143 } as const;

type StopReason = { readonly kind: 'signal' } | { readonly kind: 'orphaned' };

/** Resolves at the first reason to leave; a second signal ends the process at once. */
function waitForStop(): Promise<StopReason> {
  return new Promise((resolve) => {
    let signalled = false;
    for (const signal of ['SIGINT', 'SIGTERM'] as const) {
      process.on(signal, () => {
        if (signalled) process.exit(SIGNAL_EXIT[signal]);
        signalled = true;
        resolve({ kind: 'signal' });
      });
    }
    // Nodes of `quorate dev` end with it, however it ends: the kernel closes the channel between them.
    if (process.env[DEV_CHILD_VARIABLE] !== '1' || process.channel === undefined) return;
    if (!process.connected) resolve({ kind: 'orphaned' });
    process.on('disconnect', () => resolve({ kind: 'orphaned' }));
  });
}

/** The channel to a supervisor would keep a process alive whose node never came up. */
function exitOnStartupError(error: unknown): never {
  const { exitCode, line } = describeError(error);
  info(`quorate: ${line}`);
  process.exit(exitCode);
}

async function start(config: NodeConfig): ReturnType<typeof startNode> {
  makeDirectory(config.dataDir);
  return startNode(config);
}

/** Ends the process: 0 when the node has stopped as asked, 1 where it could not start or go on. */
export async function runNode(config: NodeConfig): Promise<never> {
  const stopRequested = waitForStop();
  // A signal during the start ends it: nothing has been promised to anybody yet.
  const started = await Promise.race([start(config).catch(exitOnStartupError), stopRequested.then(() => null)]);
  if (started === null) process.exit(0);
  info(`node ${config.id} listens on ${started.http}`);
  const end = await Promise.race([
    stopRequested,
    started.closed.then(
      () => ({ kind: 'closed' as const }),
      (error: unknown) => ({ kind: 'failed' as const, error }),
    ),
  ]);
  if (end.kind === 'failed') {
    // Nothing more may be written or promised: not even an orderly end (F33).
    info(`quorate: node ${config.id} cannot go on: ${describeError(end.error).line}`);
    process.exit(1);
  }
  if (end.kind === 'orphaned') setTimeout(() => process.exit(1), ORPHAN_GRACE_MS).unref();
  await started.close();
  // Whatever else would keep the process alive (the channel to the supervisor) no longer matters.
  process.exit(0);
}
