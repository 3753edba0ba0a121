/** When a node stops and how long it may take, whether it is one process or a supervisor with workers. */
import type { NodeConfig } from '../../config/config.ts';
import { waitForSignal } from '../common/stop-signals.ts';
import { DEV_CHILD_VARIABLE } from './runtime-flags.ts';

/** Shutdown deadline when no supervisor is left to send SIGKILL. */
export const ORPHAN_GRACE_MS = 4_000;
/** A graceful shutdown takes up to this long apart from its disk operations and `http.unready_delay_ms`. */
const SHUTDOWN_MS = 8_000;
/** The part of the grace period that a repair leaves for the shutdown, including its disk operations. */
const RESERVED_MS = SHUTDOWN_MS + 2_000;
/** Shell convention: 128 + signal number. */
const SIGNAL_EXIT = { SIGINT: 130, SIGTERM: 143 } as const;

export type StopReason = { readonly kind: 'signal' } | { readonly kind: 'orphaned' };

/** How long a stop may wait until no majority depends on the node. Not at all unless positive. */
export const repairLimitMs = ({ shutdown, http }: NodeConfig): number =>
  shutdown.graceMs - RESERVED_MS - http.unreadyDelayMs;

/** A shutdown that takes longer hangs. */
export const shutdownLimitMs = ({ http, disk }: NodeConfig): number =>
  SHUTDOWN_MS + http.unreadyDelayMs + disk.stallTimeoutMs;

/** Resolves when the node should shut down. A second signal exits immediately. */
export function waitForStop(): Promise<StopReason> {
  return new Promise((resolve) => {
    const signalled = waitForSignal(['SIGINT', 'SIGTERM'], (signal) => process.exit(SIGNAL_EXIT[signal]));
    void signalled.then(() => resolve({ kind: 'signal' }));
    // The kernel closes the IPC channel when `quorate dev` exits, even by SIGKILL.
    if (process.env[DEV_CHILD_VARIABLE] !== '1' || process.channel === undefined) return;
    if (!process.connected) resolve({ kind: 'orphaned' });
    process.on('disconnect', () => resolve({ kind: 'orphaned' }));
  });
}
