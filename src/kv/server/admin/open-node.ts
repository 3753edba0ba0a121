/**
 * Keeps a starting node without `auth` from running admin requests in a cluster that requires tokens. The node finds
 * that out from its first heartbeat, but a request that it accepted earlier would still be waiting for the controller.
 */
import { ADMIN_ROUTES } from '../../api/admin/routes.ts';
import { fail } from '../../api/result.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { type AdminContext, noMap } from './admin-context.ts';
import type { AdminMiddleware } from './middleware.ts';

const POLL_MS = 20;

export function guardOpenNode(context: AdminContext): AdminMiddleware {
  const { clock, openAccess, readmission } = context;
  const refused = () => (openAccess.refusal === null ? null : fail('unavailable', openAccess.refusal));
  return async (call, next) => {
    // A recovery is for nodes that may have no peer left.
    if (!openAccess.isUninformed || call.name === 'recover') return next();
    const { method, permission } = ADMIN_ROUTES[call.name];
    if (method === 'GET' && permission !== 'admin' && permission !== 'backup') {
      // These routes change nothing, and some help to find out why the node has no peers.
      const result = await next();
      return refused() ?? result;
    }
    const deadline = new Deadline(clock, call.timeoutMs, call.isCancelled);
    while (openAccess.isUninformed) {
      if (readmission.reason !== null || !(await deadline.wait(POLL_MS))) return noMap(context);
    }
    return refused() ?? next(deadline.limit(call.timeoutMs));
  };
}
