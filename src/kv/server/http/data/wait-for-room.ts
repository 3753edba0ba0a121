/** Delays the start of a request until its client's share of memory or work has room for it. */
import type { Requirement } from '../../../api/auth/access.ts';
import type { ApiError } from '../../../api/index.ts';
import type { Reservation, Size } from '../../../api/limits/allowance.ts';
import type { RouteCall } from './route.ts';

const CANCELLED: ApiError = { code: 'unavailable', detail: 'the request was cancelled before it started' };

/**
 * Reserves `bytes`, and deducts the wait from the request's timeout. Resolves to the reason if the request must not
 * start: there was no room in time, or meanwhile its client has gone or has lost its access.
 */
export async function waitForRoom(
  reservation: Reservation,
  bytes: Size,
  { caller, context, minTimeoutMs }: RouteCall,
  requirements: readonly Requirement[],
): Promise<ApiError | null> {
  const startMs = performance.now();
  if (!(await reservation.reserve(bytes, context.timeoutMs - minTimeoutMs))) return reservation.rejection;
  context.timeoutMs = Math.max(1, context.timeoutMs - Math.floor(performance.now() - startMs));
  return caller.check(requirements)?.error ?? (context.isCancelled?.() ? CANCELLED : null);
}
