/** A promise for a linearizable read. Hot paths pass a `ReadWaiter` instead. */
import type { Clock } from '../../ports.ts';
import type { ReadWaiter } from './pending-reads.ts';

/** Resolves to true once the applied state can serve a linearizable read, or to false on rejection or timeout. */
export function readBarrier(
  replica: { read(waiter: ReadWaiter): void },
  clock: Clock,
  timeoutMs: number,
): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = clock.after(timeoutMs, () => resolve(false));
    const settle = (ok: boolean) => {
      timer.cancel();
      resolve(ok);
    };
    replica.read({ ready: () => settle(true), rejected: () => settle(false) });
  });
}
