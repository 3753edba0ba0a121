/**
 * Limits how many requests of one token run at once on each `monitor` route. Most of them query the controller or every
 * node, so a token that may only observe the cluster could otherwise occupy it. Further requests wait for their turn.
 */
import type { Clock } from '../../../raft/index.js';
import { ADMIN_ROUTES } from '../../api/admin/routes.js';
import { fail } from '../../api/result.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import type { AdminMiddleware } from './middleware.js';

const RUNNING_MAX = 8;

interface Queue {
  running: number;
  /** In order of arrival. */
  readonly waiting: Set<() => void>;
}

export function limitMonitoring(clock: Clock): AdminMiddleware {
  const queues = new Map<string, Queue>();

  /** Resolves to true once a finished request has passed on its place, or to false at the deadline. */
  const waitForTurn = ({ waiting }: Queue, deadline: Deadline): Promise<boolean> =>
    new Promise((resolve) => {
      const settle = (hasTurn = true): void => {
        timer.cancel();
        waiting.delete(settle);
        resolve(hasTurn);
      };
      const timer = deadline.onExpiry(() => settle(false));
      waiting.add(settle);
    });

  return async (call, next) => {
    // Concurrent requests for the status share one poll, and a long poll for the map costs nothing while it waits.
    const isShared = call.name === 'cluster' || (call.name === 'map' && call.input.epoch === undefined);
    if (isShared || call.principal === undefined || ADMIN_ROUTES[call.name].permission !== 'monitor') return next();
    const name = `${call.name} ${call.principal.id} ${call.principal.name}`;
    const queue = queues.get(name) ?? { running: 0, waiting: new Set() };
    queues.set(name, queue);
    const deadline = new Deadline(clock, call.timeoutMs, call.isCancelled);
    if (queue.running < RUNNING_MAX) queue.running++;
    else if (!(await waitForTurn(queue, deadline))) {
      return fail('unavailable', "timed out behind this token's earlier requests to the route");
    }
    try {
      return await next(deadline.limit(call.timeoutMs));
    } finally {
      const [first] = queue.waiting;
      if (first !== undefined) first();
      else if (--queue.running === 0) queues.delete(name);
    }
  };
}
