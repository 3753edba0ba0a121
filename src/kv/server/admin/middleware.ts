/** Wraps every admin handler in a middleware, for checks that apply to all routes. */
import type { Principal } from '../../api/access.js';
import { ADMIN_ROUTE_NAMES } from '../../api/admin/routes.js';
import type { AdminRouteName, AdminRoutes, AdminService, InputOf, Result } from '../../api/index.js';

/** A call of any route. Comparing `name` narrows `input`; `ADMIN_ROUTES[name]` is the route's declaration. */
type AdminCall = {
  [Name in AdminRouteName]: { readonly name: Name; readonly input: InputOf<AdminRoutes[Name]> };
}[AdminRouteName];

/** Either returns a failure, or calls `next` to run the handler. */
export type AdminMiddleware = <T>(call: AdminCall, next: () => Promise<Result<T>>) => Promise<Result<T>>;

export function withMiddleware(service: AdminService, middleware: AdminMiddleware): AdminService {
  const handlers = ADMIN_ROUTE_NAMES.map((name) => [
    name,
    (input: never, timeoutMs: number, principal?: Principal) =>
      middleware<object>({ name, input } as AdminCall, () => service[name](input, timeoutMs, principal)),
  ]);
  return { ...service, ...Object.fromEntries(handlers) };
}
