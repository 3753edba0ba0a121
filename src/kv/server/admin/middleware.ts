/** Wraps every admin handler in a middleware, for checks that apply to all routes. */

import { ADMIN_ROUTE_NAMES } from '../../api/admin/routes.ts';
import type { Principal } from '../../api/auth/access.ts';
import type { AdminCaller, AdminRouteName, AdminRoutes, AdminService, InputOf, Result } from '../../api/index.ts';

/** A call of any route. Comparing `name` narrows `input`; `ADMIN_ROUTES[name]` is the route's declaration. */
type AdminCall = {
  [Name in AdminRouteName]: { readonly name: Name; readonly input: InputOf<AdminRoutes[Name]> };
}[AdminRouteName] & {
  readonly timeoutMs: number;
  readonly principal: Principal | undefined;
  readonly isCancelled: (() => boolean) | undefined;
};

/** Either returns a failure, or calls `next` to run the handler, by default with the call's timeout. */
export type AdminMiddleware = <T>(
  call: AdminCall,
  next: (timeoutMs?: number) => Promise<Result<T>>,
) => Promise<Result<T>>;

export function withMiddleware(service: AdminService, middleware: AdminMiddleware): AdminService {
  const handlers = ADMIN_ROUTE_NAMES.map((name) => [
    name,
    (input: never, timeoutMs: number, principal?: Principal, isCancelled?: () => boolean, caller?: AdminCaller) =>
      middleware<object>({ name, input, timeoutMs, principal, isCancelled } as AdminCall, (leftMs = timeoutMs) =>
        service[name](input, leftMs, principal, isCancelled, caller),
      ),
  ]);
  return { ...service, ...Object.fromEntries(handlers) };
}
