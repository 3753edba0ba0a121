/**
 * Writes responses to sockets, adds the common headers, and records each request in metrics and the log.
 *
 * Requests are logged at debug level, and status 500 at error. Other 5xx statuses and slow requests reflect the state
 * of the cluster and would flood the log during an outage, so only one slow request a minute is logged at info.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { keepsAlive } from '../../../../node-internals.ts';
import { withoutTokens } from '../../../api/auth/token.ts';
import type { ErrorCode } from '../../../api/errors.ts';
import { UNCOUNTED_BYTES } from '../../../api/limits/allowance.ts';
import type { ApiMetrics, ApiOperation, RequestLog } from '../../../api/telemetry/request-observers.ts';
import type { ConnectionDrain } from '../../admission/connection-drain.ts';
import { declaredLength, expectsContinue } from './body-reader.ts';
import { claimOf } from './connection.ts';
import type { CorsPolicy } from './cors.ts';
import { requestIdOf } from './request-headers.ts';
import { traceIdOf } from './request-span.ts';
import type { HttpResponse, ResponseStream } from './response.ts';
import { BodyWriter } from './response-stream.ts';

/**
 * Closes a connection that is idle, or whose response is not read. Longer than any request timeout, and than the idle
 * timeout of common load balancers and client pools (60 s), so that they close first.
 */
export const INACTIVITY_MS = 75_000;
const KEEP_ALIVE = `timeout=${INACTIVITY_MS / 1_000}`;
/** A closing node lets a long poll run for this long. Most requests for a lock succeed sooner, and must not fail. */
const MIN_LONG_POLL_MS = 2_000;
const SLOW_MS = 1_000;
const SLOW_LOG_INTERVAL_MS = 60_000;
/** Limits on discarding the body of a rejected request; see `sendAndLinger`. */
const MAX_LINGER_BYTES = 64 * 1_048_576;
const MAX_LINGER_MS = 5_000;

/** A request being served. */
export interface Call {
  readonly req: IncomingMessage;
  readonly res: ServerResponse;
  readonly operation: ApiOperation;
  readonly requestId: string;
  /** `performance.now()` on arrival. */
  readonly startMs: number;
  /** Long polls are never logged as slow. */
  readonly longPoll?: boolean;
}

export type RejectionListener = (call: Call, status: number, code: ErrorCode) => void;

const loggedUrl = ({ req }: Call): string => withoutTokens(req.url ?? '');

function addConnectionHeader(res: ServerResponse, headers: string[], close: boolean): void {
  if (close) headers.push('Connection', 'close');
  else if (keepsAlive(res)) headers.push('Keep-Alive', KEEP_ALIVE);
}

export class Responder {
  /** Called for every problem document that is sent. */
  onRejection: RejectionListener | undefined;
  readonly #log: RequestLog;
  readonly #metrics: ApiMetrics;
  readonly #cors: CorsPolicy | null;
  readonly #clusterId: () => string | null;
  readonly #streams = new Set<ResponseStream>();
  readonly #drain: ConnectionDrain;
  readonly #worker: string | undefined;
  #slowLoggedMs = Number.NEGATIVE_INFINITY;

  constructor(
    log: RequestLog,
    metrics: ApiMetrics,
    cors: CorsPolicy | null,
    clusterId: () => string | null,
    drain: ConnectionDrain,
    worker?: number,
  ) {
    this.#worker = worker?.toString();
    this.#log = log;
    this.#metrics = metrics;
    this.#cors = cors;
    this.#clusterId = clusterId;
    this.#drain = drain;
    drain.onSweep(() => {
      for (const stream of this.#streams) stream.close();
    });
  }

  /** Appends `X-Quorate-Cluster`, unless the node has not joined a cluster yet, and `X-Quorate-Worker` if it has several. */
  nameCluster(headers: string[]): void {
    const clusterId = this.#clusterId();
    if (clusterId !== null) headers.push('X-Quorate-Cluster', clusterId);
    if (this.#worker !== undefined) headers.push('X-Quorate-Worker', this.#worker);
  }

  /** True if the call is a long poll that must end, because the node is closing its connections. */
  interrupts({ longPoll, startMs }: Call): boolean {
    return longPoll === true && this.#drain.isClosing && performance.now() - startMs >= MIN_LONG_POLL_MS;
  }

  /** Responds to a CORS preflight. Returns false if `req` is not an allowed preflight. */
  sendPreflight(req: IncomingMessage, res: ServerResponse, epoch: number): boolean {
    const response = this.#cors?.preflight(req, epoch) ?? null;
    if (response === null) return false;
    this.send(
      { req, res, operation: 'probe', requestId: requestIdOf(req.headers), startMs: performance.now() },
      response,
    );
    return true;
  }

  send(call: Call, response: HttpResponse): void {
    const { req, res } = call;
    const { body, stream } = response;
    this.#writeHead(call, response, this.#drain.isClosing || stream !== undefined);
    if (stream !== undefined) {
      this.#startStream(call, stream);
    } else if (body.length <= UNCOUNTED_BYTES || req.method === 'HEAD') {
      res.end(body);
    } else {
      // Node.js would keep both the string, on the limited JavaScript heap, and an encoded copy.
      const bytes = typeof body === 'string' ? Buffer.from(body) : body;
      void new BodyWriter(res, claimOf(req), call.operation).end(bytes, call.longPoll === true);
    }
    this.#account(call, response.status);
  }

  /** Responds and closes the connection without reading the body. */
  sendAndClose(call: Call, response: HttpResponse): void {
    this.#writeHead(call, response, true);
    call.res.end(response.body);
    this.#account(call, response.status);
  }

  /** Like `sendDuringBody`, for a body that the client may not have begun to send. */
  sendBeforeBody(call: Call, response: HttpResponse, keepBytes: number): void {
    if (expectsContinue(call.req)) this.sendAndClose(call, response);
    else this.sendDuringBody(call, response, keepBytes);
  }

  /** Responds and discards the body. Keeps the connection only if the declared length is at most `keepBytes`. */
  sendDuringBody(call: Call, response: HttpResponse, keepBytes: number): void {
    const declaredBytes = declaredLength(call.req);
    const maxBytes = keepsAlive(call.res) ? keepBytes : 0;
    if (declaredBytes === null || declaredBytes > maxBytes) this.sendAndLinger(call, response);
    else this.send(call, response);
  }

  /**
   * Responds while the body is still arriving, discards a bounded amount of it, then closes. Closing with unread data
   * makes the kernel send a reset, which can destroy the response (RFC 9112 section 9.6).
   */
  sendAndLinger(call: Call, response: HttpResponse): void {
    const { req, res } = call;
    // The rest of the body may have arrived while the request waited for memory.
    if (req.complete) return this.send(call, response);
    this.#writeHead(call, response, true);
    res.write(response.body);
    let droppedBytes = 0;
    const finish = (): void => {
      clearTimeout(timer);
      req.removeAllListeners('data');
      res.end();
    };
    const timer = setTimeout(finish, MAX_LINGER_MS);
    req.on('data', (chunk: Buffer) => {
      droppedBytes += chunk.length;
      if (droppedBytes > MAX_LINGER_BYTES) finish();
    });
    req.once('end', finish);
    req.once('close', finish);
    this.#account(call, response.status);
  }

  /** Sets the connection headers and accounting for a response that another handler writes. */
  prepare(call: Call): void {
    const headers: string[] = [];
    this.nameCluster(headers);
    this.#cors?.decorate(call.req, headers);
    addConnectionHeader(call.res, headers, this.#drain.isClosing);
    for (let i = 0; i < headers.length; i += 2) call.res.setHeader(headers[i]!, headers[i + 1]!);
    claimOf(call.req).release();
    call.res.once('close', () => this.#account(call, call.res.statusCode));
  }

  logFailure(call: Call, error: unknown): void {
    this.#log.error(
      {
        err: error,
        request_id: call.requestId,
        trace_id: traceIdOf(call.req),
        method: call.req.method,
        url: loggedUrl(call),
      },
      'request failed',
    );
  }

  #startStream(call: Call, stream: ResponseStream): void {
    if (this.#drain.isClosing) stream.close();
    this.#streams.add(stream);
    new BodyWriter(call.res, claimOf(call.req), call.operation)
      .pipe(stream)
      .catch((error: unknown) => this.logFailure(call, error))
      .finally(() => this.#streams.delete(stream));
  }

  #writeHead(call: Call, response: HttpResponse, close: boolean): void {
    const { headers, code } = response;
    if (code !== undefined) this.onRejection?.(call, response.status, code);
    if (response.stream === undefined) claimOf(call.req).release();
    this.nameCluster(headers);
    // Without this, a caching proxy may reuse a 200 or 404 for minutes (RFC 9111 section 4.2.2).
    headers.push('Cache-Control', 'no-cache');
    // Stops foreign pages from embedding a value or probing for a key where the browser sends no `Sec-Fetch-Site`.
    headers.push('Cross-Origin-Resource-Policy', 'same-origin');
    addConnectionHeader(call.res, headers, close);
    // Return the id if the client sent one, or may need it to report an error.
    if (response.status >= 400 || call.req.headers['x-request-id'] !== undefined)
      headers.push('X-Request-Id', call.requestId);
    this.#cors?.decorate(call.req, headers);
    call.res.writeHead(response.status, headers);
  }

  #mayLogSlow(): boolean {
    const nowMs = performance.now();
    if (nowMs - this.#slowLoggedMs < SLOW_LOG_INTERVAL_MS) return false;
    this.#slowLoggedMs = nowMs;
    return true;
  }

  #account(call: Call, status: number): void {
    const tookMs = performance.now() - call.startMs;
    this.#metrics.recordRequest(call.operation, status, tookMs);
    const slow = tookMs > SLOW_MS && call.longPoll !== true && this.#mayLogSlow();
    if (!slow && status !== 500 && !this.#log.isLevelEnabled('debug')) return;
    const fields = {
      request_id: call.requestId,
      trace_id: traceIdOf(call.req),
      method: call.req.method,
      url: loggedUrl(call),
      status,
      took_ms: Math.round(tookMs * 1_000) / 1_000,
    };
    if (status === 500) this.#log.error(fields, 'responded with status 500');
    else if (slow) this.#log.info(fields, 'request took over 1 s; further slow requests are not logged for a minute');
    else this.#log.debug(fields, 'request completed');
  }
}
