/**
 * Keeps a starting node without `auth` from running admin requests in a cluster that requires tokens. The node finds
 * that out before its first shard map, but a request that it accepted earlier would still be waiting for the controller.
 */
import { ADMIN_ROUTES } from '../../api/admin/routes.js';
import { fail } from '../../api/result.js';
import { type AdminContext, noMap } from './admin-context.js';
import type { AdminMiddleware } from './middleware.js';

export function guardOpenNode(context: AdminContext): AdminMiddleware {
  const { maps, openAccess } = context;
  return async (call, next) => {
    // A recovery is for nodes that cannot get a map.
    if (maps.map !== null || openAccess.mode === 'required' || call.name === 'recover') return next();
    const { permission } = ADMIN_ROUTES[call.name];
    if (permission === 'admin' || permission === 'backup') return noMap(context);
    // The other routes change nothing, and some help to find out why the node has no map.
    const result = await next();
    return openAccess.refusal === null ? result : fail('unavailable', openAccess.refusal);
  };
}
