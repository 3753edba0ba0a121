/** Builds the endpoints that Express serves: one per admin route, plus the probes and the OpenAPI document. */
import type { Route } from '../../api/admin/route.js';
import { ADMIN_ROUTE_NAMES, ADMIN_ROUTES, type AdminService } from '../../api/admin/routes.js';
import type { Result } from '../../api/result.js';
import { flagParameter, type Query, timeoutParameter } from '../server/query.js';
import { bodyResponse, type HttpResponse, jsonResponse, problemResponse } from '../server/response.js';
import { openApiDocument } from './openapi.js';
import { parseInput, queryNames, type RawRequest } from './route-input.js';

export interface Endpoint extends Pick<Route, 'method' | 'path'> {
  /** The accepted query parameters. If omitted, all are accepted: health checkers add their own. */
  readonly queryNames?: ReadonlySet<string>;
  readonly readsBody?: boolean;
  readonly upload?: Route['upload'];
  readonly longPoll?: boolean;
  handle(request: RawRequest): HttpResponse | Promise<HttpResponse>;
}

type Handler = (input: object, timeoutMs: number) => Promise<Result<object>>;

export function createEndpoints(admin: AdminService, epoch: () => number): Endpoint[] {
  return [
    // The cast is safe because the input is validated against the schemas that the handler's type is derived from.
    ...ADMIN_ROUTE_NAMES.map((name) => routeEndpoint(ADMIN_ROUTES[name], admin[name] as Handler, epoch)),
    { method: 'GET', path: '/livez', handle: () => jsonResponse(200, '{"status":"ok"}', epoch()) },
    { method: 'GET', path: '/readyz', handle: ({ query }) => readinessResponse(admin, query, epoch()) },
    { method: 'GET', path: '/openapi.json', handle: () => jsonResponse(200, serialize(openApiDocument()), epoch()) },
  ];
}

function routeEndpoint(route: Route, handler: Handler, epoch: () => number): Endpoint {
  return {
    method: route.method,
    path: route.path,
    queryNames: queryNames(route),
    // Also if the route declares no body, so that an option such as {"force":true} is rejected rather than ignored.
    readsBody: route.method !== 'GET',
    upload: route.upload,
    longPoll: route.longPoll === true,
    async handle(request) {
      const timeout = timeoutParameter(request.query);
      if (!timeout.ok) return problemResponse(timeout.error, epoch());
      const input = parseInput(route, request);
      const result = input.ok ? await handler(input.value, timeout.value) : input;
      return result.ok ? successResponse(route, result.value, epoch()) : problemResponse(result.error, epoch());
    },
  };
}

function successResponse(route: Route, value: object, epoch: number): HttpResponse {
  if (Buffer.isBuffer(value)) return bodyResponse(200, 'application/octet-stream', value, epoch);
  const started = route.status === 202 && route.isPreview?.(value) !== true;
  const response = jsonResponse(started ? 202 : 200, serialize(value), epoch);
  if (started && route.location !== undefined) response.headers.push('Location', route.location(value));
  return response;
}

const serialized = new WeakMap<object, Buffer>();

/** Serializes each response object once: thousands of long polls may complete with the same shard map. */
function serialize(value: object): Buffer {
  let json = serialized.get(value);
  if (json === undefined) {
    json = Buffer.from(JSON.stringify(value));
    serialized.set(value, json);
  }
  return json;
}

function readinessResponse(admin: AdminService, query: Query, epoch: number): HttpResponse {
  const verbose = flagParameter(query, 'verbose');
  if (!verbose.ok) return problemResponse(verbose.error, epoch);
  const { ready, checks } = admin.readiness();
  const body = verbose.value ? { ready, checks } : { ready };
  if (ready) return jsonResponse(200, JSON.stringify(body), epoch);
  const failing = checks.filter((check) => !check.ok).map((check) => `${check.name}: ${check.detail}`);
  const detail = failing.length > 0 ? failing.join('; ') : 'this node is not ready';
  return problemResponse({ code: 'unavailable', detail }, epoch, { extra: body });
}
