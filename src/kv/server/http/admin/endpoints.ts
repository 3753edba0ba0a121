/** Builds the endpoints that Express serves: one per admin route, plus the probes and the OpenAPI document. */

import { isServingCheck, type ReadinessView } from '../../../api/admin/cluster.ts';
import type { Route } from '../../../api/admin/route.ts';
import { ADMIN_ROUTE_NAMES, ADMIN_ROUTES, type AdminService } from '../../../api/admin/routes.ts';
import type { Caller, Permission, Principal } from '../../../api/auth/access.ts';
import { memoize } from '../../../api/memoize.ts';
import type { Result } from '../../../api/result.ts';
import { Cancellation } from '../server/cancellation.ts';
import { flagParameter, type Query, timeoutParameter } from '../server/query.ts';
import { bodyResponse, type HttpResponse, headersRecord, jsonResponse, problemResponse } from '../server/response.ts';
import { openApiDocument } from './openapi.ts';
import { parseInput, queryNames, type RawRequest } from './route-input.ts';

export interface Endpoint extends Pick<Route, 'method' | 'path'> {
  readonly permission: Permission | 'public';
  /** The accepted query parameters. If omitted, all are accepted: health checkers add their own. */
  readonly queryNames?: ReadonlySet<string>;
  readonly readsBody?: boolean;
  readonly bodyLimits?: Route['bodyLimits'];
  readonly upload?: Route['upload'];
  readonly longPoll?: boolean;
  handle(request: RawRequest, caller: Caller, isClientGone: () => boolean): HttpResponse | Promise<HttpResponse>;
}

type Handler = (
  input: object,
  timeoutMs: number,
  principal: Principal,
  isCancelled: () => boolean,
  caller: Caller,
) => Promise<Result<object>>;

/** Returns the checks of `/readyz`. `isHealthCheck` is true for `?serving`, which load balancers use. */
export type ReadinessSource = (isHealthCheck: boolean) => Promise<ReadinessView['checks']>;

export function createEndpoints(
  admin: AdminService,
  epoch: () => number,
  readiness: ReadinessSource = async () => admin.readiness().checks,
): Endpoint[] {
  return [
    // The cast is safe because the input is validated against the schemas that the handler's type is derived from.
    ...ADMIN_ROUTE_NAMES.map((name) => routeEndpoint(ADMIN_ROUTES[name], admin[name] as Handler, epoch)),
    {
      method: 'GET',
      path: '/livez',
      permission: 'public',
      handle: () => jsonResponse(200, '{"status":"ok"}', epoch()),
    },
    {
      method: 'GET',
      path: '/readyz',
      permission: 'public',
      handle: ({ query }, caller) => readinessResponse(readiness, query, caller, epoch()),
    },
    {
      method: 'GET',
      path: '/openapi.json',
      permission: 'authenticated',
      handle: () => jsonResponse(200, serialize(openApiDocument()), epoch()),
    },
  ];
}

function routeEndpoint(route: Route, handler: Handler, epoch: () => number): Endpoint {
  async function run(
    query: Query,
    input: Result<object>,
    caller: Caller,
    isCancelled: () => boolean,
  ): Promise<HttpResponse> {
    const principal = caller.principal!;
    const timeout = timeoutParameter(query);
    if (!timeout.ok) return problemResponse(timeout.error, epoch());
    const result = input.ok ? await handler(input.value, timeout.value, principal, isCancelled, caller) : input;
    if (!result.ok) return problemResponse(result.error, epoch());
    const redacted = principal.allows('admin') ? undefined : route.redact?.(result.value, principal);
    return successResponse(route, redacted ?? result.value, epoch());
  }
  return {
    method: route.method,
    path: route.path,
    permission: route.permission,
    queryNames: queryNames(route),
    // The body is read even if the route takes none, so that {"force":true} is rejected rather than ignored.
    readsBody: route.method !== 'GET',
    bodyLimits: route.bodyLimits,
    upload: route.upload,
    longPoll: route.longPoll === true,
    async handle(request, caller, isClientGone) {
      // The token may have been revoked while the body arrived.
      const denial = caller.check([route.permission]);
      if (denial !== null) return problemResponse(denial.error, epoch());
      const input = parseInput(route, request);
      const cancellation = new Cancellation(caller, [route.permission], isClientGone);
      let response: HttpResponse | undefined;
      try {
        response = await run(request.query, input, caller, cancellation.isCancelled);
        const lateDenial = cancellation.denialFor(response.status);
        if (lateDenial !== null) response = problemResponse(lateDenial, epoch());
        return response;
      } finally {
        cancellation.end();
        audit(route, caller, input, response);
      }
    },
  };
}

/** @param response undefined if the handler has thrown */
function audit(route: Route, caller: Caller, input: Result<object>, response: HttpResponse | undefined): void {
  const isHarmless = route.method === 'GET' && route.permission !== 'admin' && route.permission !== 'backup';
  if (isHarmless || route.audit === 'none') return;
  caller.audit({
    input: route.audit === 'body' && input.ok ? input.value : undefined,
    status: response?.status ?? 500,
    location: response && headersRecord(response)['location'],
  });
}

function successResponse(route: Route, value: object, epoch: number): HttpResponse {
  if (Buffer.isBuffer(value)) return bodyResponse(200, 'application/octet-stream', value, epoch);
  const status = route.isPreview?.(value) ? 200 : (route.status ?? 200);
  const response = jsonResponse(status, serialize(value), epoch);
  if (status !== 200 && route.location !== undefined) response.headers.push('Location', route.location(value));
  return response;
}

/** Serializes each response object once: thousands of long polls may complete with the same shard map. */
const serialize = memoize((value: object) => Buffer.from(JSON.stringify(value)));

async function readinessResponse(
  readiness: ReadinessSource,
  query: Query,
  caller: Caller,
  epoch: number,
): Promise<HttpResponse> {
  const verbose = flagParameter(query, 'verbose');
  if (!verbose.ok) return problemResponse(verbose.error, epoch);
  const denial = verbose.value ? caller.check(['monitor']) : null;
  if (denial !== null) return problemResponse(denial.error, epoch);
  const serving = flagParameter(query, 'serving');
  if (!serving.ok) return problemResponse(serving.error, epoch);
  const checks = (await readiness(serving.value)).filter((check) => !serving.value || isServingCheck(check));
  const ready = checks.every(({ ok }) => ok);
  const body = verbose.value ? { ready, checks } : { ready };
  if (ready) return jsonResponse(200, JSON.stringify(body), epoch);
  const failing = checks
    .filter((check) => !check.ok)
    .map(({ worker, name, detail }) => `${worker === undefined ? '' : `worker ${worker}: `}${name}: ${detail}`);
  const detail =
    failing.length > 0 && caller.principal?.allows('monitor') ? failing.join('; ') : 'this node is not ready';
  return problemResponse({ code: 'unavailable', detail }, epoch, { extra: body });
}
