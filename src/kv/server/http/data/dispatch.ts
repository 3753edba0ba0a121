/** Matches a request to a data route, validates and authorizes it, and runs it, independently of sockets. */
import { compiled } from '../../../api/admin/schemas.ts';
import { type Caller, TAKEOVER_DENIED } from '../../../api/auth/access.ts';
import type { KvService } from '../../../api/index.ts';
import { UNCOUNTED_BYTES, workOf } from '../../../api/limits/allowance.ts';
import { MAX_JSON_BODY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { fail } from '../../../api/result.ts';
import { Cancellation } from '../server/cancellation.ts';
import { parseJson, validate } from '../server/json-input.ts';
import { type Parsed, parseQuery, pathEnd, timeoutParameter } from '../server/query.ts';
import {
  checkBodyHeaders,
  headerText,
  parseNoForward,
  type RequestHeaders,
  requestIdOf,
} from '../server/request-headers.ts';
import {
  type HttpResponse,
  methodNotAllowed,
  problemResponse,
  type Rejection,
  rejectionResponse,
} from '../server/response.ts';
import { guardStream } from './guarded-stream.ts';
import {
  type DataRoute,
  KEY_PATH,
  KEY_PREFIX,
  LEASE_PREFIX,
  LOCK_PATH,
  LOCK_PREFIX,
  LOG_PATH,
  LOG_PREFIX,
  type RequestHead,
  type RouteCall,
} from './route.ts';
import { DATA_ROUTES } from './routes.ts';
import { waitForRoom } from './wait-for-room.ts';

interface Match {
  readonly route: DataRoute;
  readonly parameters: ReadonlySet<string>;
  /** See `DataRoute.op`. */
  variant?: Match;
}

/** The routes of one path, by method. */
export type Resource = Map<string, Match>;

const RESOURCES = new Map<string, Resource>();
for (const route of DATA_ROUTES) {
  const parameters = new Set([...Object.keys(route.query), 'timeout']);
  const resource: Resource = RESOURCES.get(route.path) ?? new Map();
  if (route.op === undefined) RESOURCES.set(route.path, resource.set(route.method, { route, parameters }));
  else resource.get(route.method)!.variant = { route, parameters: parameters.add('op') };
}

/** Returns undefined if no data route has the target's path. */
export function resourceOf(target: string): Resource | undefined {
  if (target.startsWith(KEY_PREFIX)) return RESOURCES.get(KEY_PATH);
  if (target.startsWith(LOCK_PREFIX)) return RESOURCES.get(LOCK_PATH);
  if (target.startsWith(LOG_PREFIX)) return RESOURCES.get(LOG_PATH);
  return RESOURCES.get(target.slice(0, pathEnd(target)).replace(/^(\/v1\/(?:leases|snapshots)\/)[^/]+/, '$1{id}'));
}

/** A request that is valid apart from its body. */
export interface Accepted {
  readonly ok: true;
  readonly route: DataRoute;
  readonly caller: Caller;
  readonly head: RequestHead;
  /** Undefined if the route takes a JSON body. */
  readonly input: unknown;
}

/** Checks what can be checked before the body is read. */
export function accept(
  kv: KvService,
  caller: Caller,
  resource: Resource,
  method: string,
  target: string,
  headers: RequestHeaders,
  valueBytes: number,
): Accepted | Rejection {
  const denial = caller.check(['grants']);
  // The lease stays another token's, and its holder must learn at once that it is lost.
  if (denial === TAKEOVER_DENIED && target.startsWith(LEASE_PREFIX))
    return fail('lease_not_found', denial.error.detail);
  if (denial !== null) return denial;
  const match = resource.get(method);
  if (match === undefined) return methodNotAllowed(method, [...resource.keys()].join(', '));
  const { variant } = match;
  const isVariant = variant && new URLSearchParams(target.slice(pathEnd(target))).get('op') === variant.route.op;
  const { route, parameters } = isVariant ? variant : match;
  const query = parseQuery(target, pathEnd(target), parameters);
  if (!query.ok) return query;
  const timeout = timeoutParameter(query.value);
  if (!timeout.ok) return timeout;
  const noForward = parseNoForward(headers);
  if (!noForward.ok) return noForward;
  const rejection = route.body === undefined ? null : checkBodyHeaders(headers);
  if (rejection !== null) return rejection;
  const session = kv.openSession(headerText(headers, 'x-quorate-session'));
  if (!session.ok) return session;
  const context = {
    timeoutMs: timeout.value,
    noForward: noForward.value,
    requestId: requestIdOf(headers),
    session: session.value,
    caller,
    span: undefined,
    allowance: undefined,
    isCancelled: undefined,
    pausedMs: 0,
  };
  const { idempotencyScope } = caller;
  const minTimeoutMs = timeout.value / 2;
  const head = { target, query: query.value, headers, context, valueBytes, idempotencyScope, minTimeoutMs };
  if (typeof route.body === 'object') return { ok: true, route, caller, head, input: undefined };
  const input = route.parse(head, undefined);
  if (!input.ok) return input;
  // `dispatch` checks permissions again. Checking here too avoids the upload of a value that would be denied.
  const early = route.body === 'value' ? caller.check(route.permission(input.value)) : null;
  return early ?? { ok: true, route, caller, head, input: input.value };
}

export const bodyBytesMax = ({ route, head }: Accepted): number =>
  route.body === 'value' ? head.valueBytes : MAX_JSON_BODY_BYTES;

export const bodyTooLarge = ({ route }: Accepted, maxBytes: number): Rejection =>
  fail('value_too_large', `the ${route.body === 'value' ? 'value' : 'body'} must be at most ${maxBytes} bytes`);

/** Calls `respond` exactly once, possibly synchronously, unless it throws or rejects. */
export function dispatch(
  kv: KvService,
  request: Accepted,
  body: Buffer,
  respond: (response: HttpResponse) => void,
  isClientGone = (): boolean => false,
): void | Promise<void> {
  const input = inputOf(request, body);
  if (!input.ok) return respond(rejectionResponse(input, kv.epoch()));
  const { route, caller } = request;
  const requirements = route.permission(input.value);
  const denial = caller.check(requirements);
  if (denial !== null) return respond(rejectionResponse(denial, kv.epoch()));
  const { context, valueBytes, minTimeoutMs } = request.head;
  const cancellation = new Cancellation(caller, requirements, isClientGone);
  context.isCancelled = cancellation.isCancelled;
  const respondWithSession = (response: HttpResponse): void => {
    cancellation.end();
    const lateDenial = cancellation.denialFor(response.status);
    if (lateDenial !== null) return respond(problemResponse(lateDenial, kv.epoch()));
    const { stream } = response;
    // A stream gets no session token, because its headers are sent before it has read anything.
    const sessionToken = stream === undefined ? context.session?.token() : null;
    if (sessionToken) response.headers.push('X-Quorate-Session', sessionToken);
    respond(stream ? { ...response, stream: guardStream(stream, caller, requirements, route.streamError) } : response);
  };
  const call = { caller, context, value: body, valueBytes, minTimeoutMs, respond: respondWithSession };
  const work = route.operations === undefined ? 0 : workOf(route.operations(input.value), body.length);
  const running =
    work > UNCOUNTED_BYTES ? runInTurn(kv, route, input.value, call, work) : route.run(kv, input.value, call);
  return running?.catch((error: unknown) => {
    cancellation.end();
    throw error;
  });
}

export function categoryOf(kv: KvService, route: DataRoute, input: unknown): string {
  const key = route.keyOf?.(input);
  return key === undefined ? route.name : `shard ${kv.shardOf(key)}`;
}

/** Runs a costly request once there is room for it among the work in flight. */
async function runInTurn(
  kv: KvService,
  route: DataRoute,
  input: unknown,
  call: RouteCall,
  work: number,
): Promise<void> {
  const reservation = call.context.allowance?.work(categoryOf(kv, route, input));
  if (reservation?.trySet(work) === false) {
    const error = await waitForRoom(reservation, work, call, route.permission(input));
    if (error !== null) return call.respond(problemResponse(error, kv.epoch()));
  }
  return route.run(kv, input, call);
}

function inputOf({ route, head, input }: Accepted, body: Buffer): Parsed<unknown> {
  if (typeof route.body !== 'object') return { ok: true, value: input };
  const json = parseJson(body, route.jsonValuesMax);
  const valid = json.ok ? validate(compiled(route.body), json.value, 'invalid_body') : json;
  if (valid.ok) return route.parse(head, valid.value);
  const advice = route.bodyAdvice?.(head);
  return advice === undefined ? valid : fail('invalid_body', `${valid.error.detail}; ${advice}`);
}
