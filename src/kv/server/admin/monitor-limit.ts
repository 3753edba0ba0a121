/**
 * Limits how many requests of one token run at once on each `monitor` route. Most of them query the controller or every
 * node, so a token that may only observe the cluster could otherwise occupy it. Further requests wait for their turn.
 */
import type { Clock } from '../../../raft/index.ts';
import { ADMIN_ROUTES } from '../../api/admin/routes.ts';
import { fail } from '../../api/result.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Semaphore } from '../../cluster/rpc/semaphore.ts';
import type { AdminMiddleware } from './middleware.ts';

const MAX_RUNNING = 8;

export function limitMonitoring(clock: Clock): AdminMiddleware {
  const semaphores = new Map<string, Semaphore>();
  return async (call, next) => {
    // Concurrent requests for the status share one poll, and a long poll for the map costs nothing while it waits.
    const isShared = call.name === 'cluster' || (call.name === 'map' && call.input.epoch === undefined);
    if (isShared || call.principal === undefined || ADMIN_ROUTES[call.name].permission !== 'monitor') return next();
    const name = `${call.name} ${call.principal.id} ${call.principal.name}`;
    const semaphore = semaphores.getOrInsertComputed(name, () => new Semaphore(MAX_RUNNING, { usesTimers: true }));
    const deadline = new Deadline(clock, call.timeoutMs, call.isCancelled);
    try {
      const result = await semaphore.run(name, deadline, async () => next(deadline.limit(call.timeoutMs)));
      return result ?? fail('unavailable', "timed out behind this token's earlier requests to the route");
    } finally {
      if (semaphores.get(name)?.isIdle) semaphores.delete(name);
    }
  };
}
