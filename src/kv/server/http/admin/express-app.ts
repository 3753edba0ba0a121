/**
 * Serves the admin routes and probes with Express. Express only routes: its own responses and headers (HTML errors,
 * stack traces, `X-Powered-By`) never reach a client.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import express, {
  type ErrorRequestHandler,
  type Express,
  type Request,
  type RequestHandler,
  type Response,
} from 'express';
import type { Caller, Permission } from '../../../api/auth/access.ts';
import type { AdminService, KvService } from '../../../api/index.ts';
import { fail, ok } from '../../../api/result.ts';
import type { ApiOperation } from '../../../api/telemetry/request-observers.ts';
import { CONSOLE_PATHS, consoleResponse } from '../console-page.ts';
import { declaredLength, expectsContinue, readBody } from '../server/body-reader.ts';
import { claimOf, isClientGone } from '../server/connection.ts';
import { parseJson } from '../server/json-input.ts';
import { parseQuery, pathEnd } from '../server/query.ts';
import { requestIdOf } from '../server/request-headers.ts';
import type { Call, Responder } from '../server/responder.ts';
import { internalError, methodNotAllowed, noSuchPath, rejectionResponse } from '../server/response.ts';
import { createEndpoints, type Endpoint, type ReadinessSource } from './endpoints.ts';

interface ExpressAppOptions {
  readonly kv: KvService;
  readonly admin: AdminService;
  readonly responder: Responder;
  readonly readiness?: ReadinessSource;
  readonly prometheus?: (req: IncomingMessage, res: ServerResponse) => void;
}

const MAX_JSON_BYTES = 65_536;
/** How long a body may wait for memory. */
const WAIT_MS = 3_000;

type App = (req: IncomingMessage, res: ServerResponse, caller: Caller) => void;

export function createExpressApp(options: ExpressAppOptions): App {
  const { kv, responder } = options;
  const app = express();
  app.disable('x-powered-by');
  app.disable('etag');
  app.enable('case sensitive routing');
  // A trailing slash is a 404.
  app.enable('strict routing');
  // `parseQuery` is used instead.
  app.set('query parser', false);
  app.use(checkEscapes(options));
  app.route(CONSOLE_PATHS).get(serveConsole(options)).all(rejectMethod('GET, HEAD', options));
  const endpoints = createEndpoints(options.admin, () => kv.epoch(), options.readiness);
  // Deny by default: what is mounted below needs a token unless it is declared public, and so do unknown paths.
  const publicPaths = new Set(endpoints.filter(({ permission }) => permission === 'public').map(({ path }) => path));
  const needsToken = authorize('authenticated', options);
  app.use((req, res, next) => (publicPaths.has(req.path) ? next() : needsToken(req, res, next)));
  for (const path of new Set(endpoints.map((endpoint) => endpoint.path))) {
    const atPath = endpoints.filter((endpoint) => endpoint.path === path);
    mount(app, path, atPath, options);
  }
  if (options.prometheus !== undefined) mountMetrics(app, options.prometheus, options);
  app.use((req, res) => responder.send(callOf(res, req), noSuchPath(req.originalUrl, kv.epoch())));
  app.use(errorHandler(options));
  return (req, res, caller) => {
    const locals = { caller, requestId: requestIdOf(req.headers), startMs: performance.now() };
    app(req, Object.assign(res, { locals }));
  };
}

const callerOf = (res: Response): Caller => res.locals['caller'];

/** Runs before the body is read. */
function authorize(permission: Permission | 'public', { kv, responder }: ExpressAppOptions): RequestHandler {
  return (req, res, next) => {
    const denial = permission === 'public' ? null : callerOf(res).check([permission]);
    if (denial === null) next();
    else responder.sendBeforeBody(callOf(res, req), rejectionResponse(denial, kv.epoch()), MAX_JSON_BYTES);
  };
}

/** Rejects malformed escapes before Express responds to them with HTML. */
function checkEscapes({ kv, responder }: ExpressAppOptions): RequestHandler {
  return (req, res, next) => {
    try {
      decodeURIComponent(req.originalUrl.slice(0, pathEnd(req.originalUrl)));
    } catch {
      const rejection = fail('invalid_argument', 'the path has a malformed percent-escape');
      responder.send(callOf(res, req), rejectionResponse(rejection, kv.epoch()));
      return;
    }
    next();
  };
}

function callOf(res: Response, req: Request, operation: ApiOperation = 'invalid', longPoll = false): Call {
  const { requestId, startMs } = res.locals;
  return { req, res, operation, requestId, startMs, longPoll };
}

/**
 * Reads an upload, or else JSON regardless of `Content-Type`, which `curl -d` sets to a form type. `express.json` would
 * honour the header's charset, and rejects an oversized body only after reading all of it.
 */
function readInput({ upload, bodyLimits }: Endpoint, { kv, responder }: ExpressAppOptions): RequestHandler {
  const maxBytes = upload?.maxBytes ?? bodyLimits?.bytes ?? MAX_JSON_BYTES;
  const tooLarge = fail('invalid_body', `the body is larger than ${maxBytes} bytes`);
  return (req, res, next) => {
    const declaredBytes = declaredLength(req);
    if (declaredBytes !== null && declaredBytes > maxBytes) {
      responder.sendBeforeBody(callOf(res, req), rejectionResponse(tooLarge, kv.epoch()), maxBytes);
      return;
    }
    if (expectsContinue(req)) res.writeContinue();
    const options = {
      maxBytes,
      isJson: !upload,
      claim: claimOf(req),
      category: () => 'admin body',
      maxWaitMs: WAIT_MS,
    };
    readBody(req, declaredBytes, options, (result) => {
      if (result.kind === 'whole') {
        const parsed = upload ? ok(result.body) : parseJson(result.body, bodyLimits?.values);
        if (!parsed.ok) {
          responder.send(callOf(res, req), rejectionResponse(parsed, kv.epoch()));
          return;
        }
        req.body = parsed.value;
        next();
      } else if (result.kind !== 'aborted') {
        const failure = result.kind === 'too_large' ? tooLarge : fail(result.error.code, result.error.detail);
        responder.sendAndLinger(callOf(res, req), rejectionResponse(failure, kv.epoch()));
      }
    });
  };
}

const METHODS = { GET: 'get', POST: 'post', PUT: 'put', DELETE: 'delete' } as const;

/** Mounts the endpoints of one path. Express serves HEAD with the GET handler. */
function mount(app: Express, path: string, endpoints: readonly Endpoint[], options: ExpressAppOptions): void {
  const route = app.route(path.replace(/\{(\w+)\}/g, ':$1'));
  for (const endpoint of endpoints) {
    route[METHODS[endpoint.method]](
      authorize(endpoint.permission, options),
      endpoint.readsBody ? [readInput(endpoint, options)] : [],
      serve(endpoint, options),
    );
  }
  const allow = endpoints.map(({ method }) => (method === 'GET' ? 'GET, HEAD' : method)).join(', ');
  route.all(rejectMethod(allow, options));
}

function rejectMethod(allow: string, { kv, responder }: ExpressAppOptions): RequestHandler {
  return (req, res) =>
    responder.send(callOf(res, req), rejectionResponse(methodNotAllowed(req.method, allow), kv.epoch()));
}

/** Serves the console without authentication. The page contains no data, and asks for a token if it needs one. */
function serveConsole({ kv, responder }: ExpressAppOptions): RequestHandler {
  return async (req, res) =>
    responder.send(callOf(res, req, 'probe'), await consoleResponse(req, callerOf(res).principal === null, kv.epoch()));
}

function serve(endpoint: Endpoint, { kv, responder }: ExpressAppOptions): RequestHandler {
  const operation = endpoint.path.startsWith('/v1/') ? 'admin' : 'probe';
  return async (req, res) => {
    const query = parseQuery(req.originalUrl, pathEnd(req.originalUrl), endpoint.queryNames ?? null);
    const response = query.ok
      ? await endpoint.handle(
          { params: req.params, query: query.value, body: endpoint.readsBody ? req.body : {} },
          callerOf(res),
          () => isClientGone(req),
        )
      : rejectionResponse(query, kv.epoch());
    responder.send(callOf(res, req, operation, endpoint.longPoll), response);
  };
}

function mountMetrics(
  app: Express,
  prometheus: (req: IncomingMessage, res: ServerResponse) => void,
  options: ExpressAppOptions,
): void {
  const { kv, responder } = options;
  const handle: RequestHandler = (req, res) => {
    responder.prepare(callOf(res, req, 'probe'));
    res.setHeader('X-Quorate-Epoch', String(kv.epoch()));
    prometheus(req, res);
  };
  app.route('/metrics').get(authorize('monitor', options), handle).all(rejectMethod('GET, HEAD', options));
}

/** Logs an unexpected exception and responds with 500. */
function errorHandler({ kv, responder }: ExpressAppOptions): ErrorRequestHandler {
  return (error: unknown, req, res, _next) => {
    const call = callOf(res, req);
    responder.logFailure(call, error);
    if (res.headersSent) {
      res.destroy();
      return;
    }
    responder.send(call, internalError(kv.epoch()));
  };
}
