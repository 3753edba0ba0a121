/**
 * Creates the HTTP server. Requests for data routes go straight to their listener, because Express is too slow for the
 * hot path; all others go to Express. The caller starts listening.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import type { Socket } from 'node:net';
import { closeAfter } from '../../../node-internals.ts';
import type { AuthService, Caller } from '../../api/auth/access.ts';
import type { AdminService, ApiError, KvService } from '../../api/index.ts';
import { UNCOUNTED_BYTES } from '../../api/limits/allowance.ts';
import type { ApiMetrics, RequestLog } from '../../api/telemetry/request-observers.ts';
import type { Tracer } from '../../api/telemetry/tracing.ts';
import { type ClientGate, TOO_MANY_REQUESTS } from '../admission/client-gate.ts';
import { ABANDONED, isAbandoned } from '../admission/pause-guard.ts';
import type { ApiCertificate } from '../admission/tls-handshakes.ts';
import { auditRejections } from './admin/audit-rejection.ts';
import type { ReadinessSource } from './admin/endpoints.ts';
import { createExpressApp } from './admin/express-app.ts';
import { resourceOf } from './data/dispatch.ts';
import { DataListener } from './data/listener.ts';
import { BrowserGuard } from './server/browser-guard.ts';
import { handleClientError, rawResponse, rejectConnect } from './server/client-error.ts';
import { Connection, connectionOf } from './server/connection.ts';
import { Connections } from './server/connections.ts';
import { CorsPolicy } from './server/cors.ts';
import { originForm } from './server/query.ts';
import { checkCluster, headerText, requestIdOf } from './server/request-headers.ts';
import { traceRequest } from './server/request-span.ts';
import { type Call, INACTIVITY_MS, Responder } from './server/responder.ts';
import { problemResponse } from './server/response.ts';

export interface HttpApiOptions {
  readonly kv: KvService;
  readonly admin: AdminService;
  readonly auth: AuthService;
  readonly gate: ClientGate;
  readonly config: {
    /** Maximum size of a value. */
    readonly valueBytes: number;
    readonly cors: { readonly origins: readonly string[] } | null;
    /** Names allowed in `Host` besides IP addresses and `localhost`. Null allows all. */
    readonly hosts: readonly string[] | null;
  };
  /** Enables TLS. */
  readonly certificate?: ApiCertificate | undefined;
  readonly log: RequestLog;
  readonly metrics: ApiMetrics;
  readonly tracer?: Tracer | undefined;
  /** In a node with several workers: the number of this one, and the readiness of all. */
  readonly worker?: number;
  readonly readiness?: ReadinessSource;
  /** Serves `/metrics`. If omitted, that path returns 404. */
  readonly prometheus?: (req: IncomingMessage, res: ServerResponse) => void;
}

export interface HttpApi {
  readonly server: Server;
  /** Applies to later connections. */
  setCertificate(certificate: ApiCertificate): void;
  /**
   * Stops accepting connections and lets requests in flight finish. Connections still open after `graceMs` are
   * destroyed. Resolves when all are closed.
   */
  close(graceMs?: number): Promise<void>;
}

/** Time allowed for the headers, and for the whole request, to arrive. Protects against slow senders. */
const HEADERS_MS = 20_000;
const REQUEST_MS = 120_000;
/** Fits three fully escaped keys (`prefix`, `start`, `end`) and the headers added by proxies. */
const MAX_HEADER_BYTES = 32_768;
const GRACE_MS = 10_000;
/** The memory of a parsed header's name or value, beyond its text. */
const HEADER_PART_BYTES = 64;
const SERVER_OPTIONS = {
  // `server.timeout` covers idle connections too. With two timeouts, Node.js creates two timers for each request.
  keepAliveTimeout: 0,
  headersTimeout: HEADERS_MS,
  requestTimeout: REQUEST_MS,
  maxHeaderSize: MAX_HEADER_BYTES,
  // `route` checks `Host` instead, so that the error is a problem document.
  requireHostHeader: false,
};

/** These paths are served even under overload, or a busy node would be restarted and lose its monitoring. */
const PROBE = /^\/(?:livez|readyz|metrics)(?:\?|$)/;
const BALANCER_PROBE = /^\/readyz\?.*\bserving\b/;
const TLS_REQUIRED: ApiError = {
  code: 'invalid_argument',
  detail: 'this node requires TLS; use https:// instead of http://',
};
const TOO_MANY_CONNECTIONS: ApiError = {
  code: 'overloaded',
  detail: "too many client connections; use fewer, or raise the node's open file limit (ulimit -n) or memory",
};

export function createHttpApi(options: HttpApiOptions): HttpApi {
  const { kv, gate, config, certificate } = options;
  const cors = config.cors && new CorsPolicy(config.cors.origins);
  const guard = new BrowserGuard(cors, config.hosts, certificate !== undefined);
  const { clients, drain } = gate;
  const responder = new Responder(options.log, options.metrics, cors, () => kv.clusterId(), drain, options.worker);
  responder.onRejection = auditRejections(options.auth);
  const listener = new DataListener(kv, responder, config);
  const app = createExpressApp({ ...options, responder });
  const rawProblem = (error: ApiError): string => {
    const response = problemResponse(error, kv.epoch());
    responder.nameCluster(response.headers);
    return rawResponse(response);
  };
  const https = certificate && createHttpsServer({ ...SERVER_OPTIONS, ...certificate });
  const server = https ?? createServer(SERVER_OPTIONS);
  const reject = (socket: Socket): void => {
    const canRespond = !connectionOf(socket)?.pendingResponse && (https === undefined || 'encrypted' in socket);
    if (canRespond) socket.write(rawProblem(TOO_MANY_CONNECTIONS));
  };
  const isUnused = (socket: Socket, requestMs: number, nowMs: number): boolean =>
    connectionOf(socket)!.isUnused(requestMs, nowMs);
  gate.guard(server, { reject, isUnused }, () => rawProblem(TLS_REQUIRED));
  // Limit headers by size only. Node.js silently drops those beyond its default count.
  server.maxHeadersCount = 0;
  server.timeout = INACTIVITY_MS;
  const connections = new Connections(server);
  drain.onSweep(() => connections.sweep());

  const route = (req: IncomingMessage, res: ServerResponse): void => {
    const connection = connectionOf(req.socket)!;
    if (!connection.begin(req, res)) return;
    if (req.headers.host === undefined && req.httpVersion === '1.1') {
      rejectRequest(req, res, 'Host is missing');
      return;
    }
    const coding = req.headers['transfer-encoding'];
    if (coding !== undefined && coding.toLowerCase() !== 'chunked') {
      // Node.js decodes only `chunked`.
      const detail = `Transfer-Encoding: ${coding} is not supported; use chunked`;
      rejectUnauthenticated(req, res, { code: 'invalid_argument', detail });
      return;
    }
    const target = originForm(req.url ?? '');
    if (options.tracer !== undefined && target.startsWith('/v1/')) {
      traceRequest(options.tracer, req, res, resourceOf(target)?.get(req.method ?? '')?.route.path);
    }
    const denial = guard.check(req.headers, target);
    if (denial !== null) {
      rejectUnauthenticated(req, res, { code: 'permission_denied', detail: denial });
      return;
    }
    if (req.method === 'OPTIONS' && responder.sendPreflight(req, res, kv.epoch())) return;
    // This precedes authentication: a token of another cluster is unknown here, and 401 would not be retried.
    const misdirected = checkCluster(headerText(req.headers, 'x-quorate-cluster'), kv.clusterId());
    if (misdirected !== null) {
      // Closing also helps the client: behind a TCP load balancer, only a new connection can reach another node.
      rejectUnauthenticated(req, res, misdirected);
      return;
    }
    const origin = { address: req.socket.remoteAddress, method: req.method ?? '', target };
    const caller = options.auth.authenticate(req.headers.authorization, origin);
    if (connection.pausedMs > 0 && req.method !== 'GET') void serveAfterPause(req, res, target, caller);
    else if (caller instanceof Promise) void caller.then((found) => req.destroyed || serve(req, res, target, found));
    else serve(req, res, target, caller);
  };
  const serveAfterPause = async (
    req: IncomingMessage,
    res: ServerResponse,
    target: string,
    caller: Caller | Promise<Caller>,
  ): Promise<void> => {
    const [found, hasLeft] = await Promise.all([caller, isAbandoned(req.socket)]);
    if (req.destroyed) return;
    if (hasLeft) rejectUnauthenticated(req, res, { code: 'unavailable', detail: ABANDONED });
    else serve(req, res, target, found);
  };
  const serve = (req: IncomingMessage, res: ServerResponse, target: string, caller: Caller): void => {
    const resource = resourceOf(target);
    const isProbe = resource === undefined && PROBE.test(target);
    if (isProbe && BALANCER_PROBE.test(target)) drain.noteHealthCheck();
    const overload = admit(req, res, caller, resource === undefined, isProbe);
    if (overload !== null && !isProbe) {
      // A small body is discarded rather than its connection closed, or every retry would cost a TLS handshake.
      responder.sendBeforeBody(invalidCall(req, res), problemResponse(overload, kv.epoch()), config.valueBytes);
      return;
    }
    if (resource !== undefined) {
      listener.serve(req, res, resource, target, caller);
    } else {
      req.url = target;
      app(req, res, caller);
    }
  };
  const admit = (
    req: IncomingMessage,
    res: ServerResponse,
    { principal }: Caller,
    isAdminRoute: boolean,
    isProbe: boolean,
  ): ApiError | null => {
    const { socket, rawHeaders } = req;
    const client = clients.of(principal, socket.remoteAddress, isAdminRoute);
    const claim = connectionOf(socket)!.assign(client, principal !== null);
    const kind = client.pool === clients.pools.admin ? 'admin' : 'data';
    if (principal === null) {
      // A connection without a valid token is never admitted, so that it cannot displace one that has a token.
      closeAfter(res);
    } else if (!gate.admit(socket, client, isProbe ? 'probe' : kind)) {
      closeAfter(res);
      return TOO_MANY_CONNECTIONS;
    }
    if (!isAdminRoute && !client.tryCount()) {
      clients.rateLimited++;
      return TOO_MANY_REQUESTS;
    }
    const headerBytes = HEADER_PART_BYTES * rawHeaders.length;
    if (headerBytes <= UNCOUNTED_BYTES) return null;
    const memory = claim.reservation('headers');
    return memory.trySet(headerBytes) ? null : memory.rejection;
  };
  const rejectRequest = (req: IncomingMessage, res: ServerResponse, detail: string): void => {
    responder.sendAndClose(invalidCall(req, res), problemResponse({ code: 'invalid_argument', detail }, kv.epoch()));
  };
  /** Rejects a request before its token is checked. Only a valid token may keep a connection open. */
  const rejectUnauthenticated = (req: IncomingMessage, res: ServerResponse, error: ApiError): void => {
    closeAfter(res);
    responder.sendBeforeBody(invalidCall(req, res), problemResponse(error, kv.epoch()), 0);
  };

  server.on(https ? 'secureConnection' : 'connection', (socket: Socket) => {
    new Connection(socket, clients.of(null, socket.remoteAddress, false), gate.pauses);
  });
  server.on('request', route);
  // The code that reads the body decides whether to send `100 Continue`.
  server.on('checkContinue', route);
  server.on('checkExpectation', (req, res) => {
    if (connectionOf(req.socket)!.begin(req, res)) rejectRequest(req, res, 'Expect must be 100-continue');
  });
  server.on('connect', (req) => rejectConnect(req, req.socket, () => kv.epoch()));
  server.on('clientError', (error, socket) => handleClientError(error, socket as Socket, () => kv.epoch()));

  return {
    server,
    setCertificate: (next) => https?.setSecureContext(next),
    close: (graceMs = GRACE_MS) => {
      drain.beginClosing();
      return connections.close(graceMs);
    },
  };
}

function invalidCall(req: IncomingMessage, res: ServerResponse): Call {
  return { req, res, operation: 'invalid', requestId: requestIdOf(req.headers), startMs: performance.now() };
}
