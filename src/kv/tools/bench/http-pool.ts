/**
 * Sends the measured requests over HTTP/1.1, with one request at a time on each keep-alive connection.
 *
 * `QuorateClient` would hide failures by retrying and delay requests for batches. Also, it and `node:http` take much more
 * CPU per request than undici, which on a small host would add to the measured latency.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { buildConnector, Client, type Dispatcher, errors } from 'undici';
import { Credentials } from '../../client/calls/credentials.ts';
import type { QuorateClientOptions } from '../../client/index.ts';
import { systemClock } from '../../client/system-ports.ts';
import { followTrust } from '../../client/transport/trust.ts';

export interface BenchRequest {
  readonly method: 'GET' | 'PUT' | 'POST';
  /** Already encoded, without a query. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

export interface PoolOptions extends Pick<QuorateClientOptions, 'endpoints' | 'ca' | 'token'> {
  readonly clusterId: string | null;
  readonly timeoutMs: number;
  /** The most requests that the caller has in flight. */
  readonly concurrency: number;
  /** Called for the first failure to connect to each endpoint. */
  onUnreachable(endpoint: string, error: Error): void;
}

interface Endpoint {
  readonly url: URL;
  /** Each holds one connection. undici's `Pool` would search all of them for every request. */
  readonly idle: Client[];
  inFlight: number;
  avoidUntilMs: number;
  wasUnreachable: boolean;
}

const CONNECT_TIMEOUT_MS = 2_000;
/** How long other endpoints are preferred to one that has failed. */
const AVOID_MS = 2_000;
const RECONNECT_DELAY_MS = 100;
const MAX_SERVER_TIMEOUT_MS = 60_000;
/** Only the start of a body is kept. It holds an error or the outcome of a transaction. */
const MAX_KEPT_BYTES = 16 * 1024;

/** The status of a response, and the start of its body. */
interface Reply {
  readonly status: number;
  readonly content: string;
}

/** One request and its response. It uses `dispatch`, because undici's `request` creates a stream for every response. */
class Exchange implements Dispatcher.DispatchHandler {
  /** False for as long as the request is waiting for a connection. */
  isSent = false;
  #status = 0;
  #content = '';
  #resolve!: (reply: Reply) => void;
  #reject!: (error: Error) => void;

  /** Destroys the connection at the timeout. undici's own timeouts are coarse, and start over with every chunk. */
  async run(connection: Client, request: Dispatcher.DispatchOptions, timeoutMs: number): Promise<Reply> {
    const onTimeout = () => void connection.destroy(new Error(`no response within ${Math.round(timeoutMs)} ms`));
    const timer = setTimeout(onTimeout, timeoutMs);
    try {
      return await new Promise((resolve, reject) => {
        this.#resolve = resolve;
        this.#reject = reject;
        connection.dispatch(request, this);
      });
    } finally {
      clearTimeout(timer);
    }
  }

  onRequestStart(): void {
    this.isSent = true;
  }

  onResponseStart(_: Dispatcher.DispatchController, status: number): void {
    this.#status = status;
  }

  onResponseData(_: Dispatcher.DispatchController, chunk: Buffer): void {
    if (this.#content.length < MAX_KEPT_BYTES) this.#content += chunk.toString('latin1', 0, MAX_KEPT_BYTES);
  }

  onResponseEnd(): void {
    this.#resolve({ status: this.#status, content: this.#content });
  }

  onResponseError(_: Dispatcher.DispatchController, error: NodeJS.ErrnoException): void {
    // A host with several addresses fails with an AggregateError, which has a code but no message.
    const message = error instanceof errors.SocketError ? 'the connection was closed' : error.message || error.code;
    this.#reject(new Error(message));
  }
}

export class HttpPool {
  readonly #options: PoolOptions;
  readonly #endpoints: readonly Endpoint[];
  readonly #connect: buildConnector.connector;
  readonly #credentials: Credentials;
  #turn = 0;

  constructor(options: PoolOptions) {
    const { endpoints, ca, token } = options;
    this.#options = options;
    this.#endpoints = endpoints.map((url) => ({
      url: new URL(url),
      idle: [],
      inFlight: 0,
      avoidUntilMs: 0,
      wasUnreachable: false,
    }));
    const trust = followTrust(ca);
    // A connector keeps its CAs, so each connection needs a new one to follow their replacement.
    this.#connect = (target, done) =>
      buildConnector({ secureContext: trust(), allowH2: false, timeout: CONNECT_TIMEOUT_MS })(target, done);
    this.#credentials = new Credentials(token, systemClock);
  }

  /**
   * Sends a request at most once, and resolves with the start of the response's body. If an endpoint accepts no
   * connection, nothing has been sent, so the others are tried until the timeout. A request is also sent again if its
   * token was rejected and has been replaced.
   * @throws Error if the status is not 2xx, the connection breaks or the timeout passes
   */
  async send({ method, path, headers, body }: BenchRequest): Promise<string> {
    const { timeoutMs, clusterId } = this.#options;
    const deadlineMs = performance.now() + timeoutMs;
    for (let attempts = 1; ; attempts++) {
      const endpoint = this.#pick();
      const { url, idle } = endpoint;
      const connection =
        idle.pop() ?? new Client(url.origin, { connect: this.#connect, headersTimeout: 0, bodyTimeout: 0 });
      const exchange = new Exchange();
      endpoint.inFlight++;
      try {
        const { token } = this.#credentials;
        const request = {
          method,
          path: `${url.pathname.replace(/\/+$/, '')}${path}?timeout=${Math.min(timeoutMs, MAX_SERVER_TIMEOUT_MS)}ms`,
          // undici leaves out a header whose value is undefined.
          headers: {
            authorization: token && `Bearer ${token}`,
            'x-quorate-cluster': clusterId ?? undefined,
            ...headers,
          },
          body: body ?? null,
        };
        const { status, content } = await exchange.run(
          connection,
          request,
          Math.max(1, deadlineMs - performance.now()),
        );
        if (status >= 200 && status < 300) return content;
        if (status === 401 && this.#credentials.recover(token).kind === 'replaced') continue;
        throw new Error(
          `status ${status}: ${/"detail":"((?:[^"\\]|\\.)*)"/.exec(content)?.[1] ?? content.slice(0, 200)}`,
        );
      } catch (error) {
        const { isSent } = exchange;
        endpoint.avoidUntilMs = performance.now() + AVOID_MS;
        if (!isSent && !endpoint.wasUnreachable) this.#options.onUnreachable(url.origin, error as Error);
        endpoint.wasUnreachable ||= !isSent;
        if (isSent || performance.now() + RECONNECT_DELAY_MS >= deadlineMs)
          throw new Error(`${method} ${url.origin}${path}: ${(error as Error).message}`);
      } finally {
        endpoint.inFlight--;
        // A client whose connection has closed opens another for its next request.
        if (!connection.destroyed) idle.push(connection);
      }
      if (attempts >= this.#endpoints.length) await sleep(RECONNECT_DELAY_MS);
    }
  }

  /** Closes the connections. No request may be in flight. */
  close(): void {
    for (const connection of this.#endpoints.flatMap(({ idle }) => idle)) void connection.destroy();
  }

  /**
   * Takes the endpoints in turn. It skips one that has failed recently or holds its full share of the requests, so that
   * a hung node cannot collect them all. Always choosing the least busy one would hide a slow node from the p99.
   */
  #pick(): Endpoint {
    const nowMs = performance.now();
    const count = this.#endpoints.length;
    const share = this.#options.concurrency / count;
    const costOf = ({ inFlight, avoidUntilMs }: Endpoint) => (avoidUntilMs > nowMs ? 2 : inFlight >= share ? 1 : 0);
    const first = this.#turn + 1;
    this.#turn = first % count;
    for (let i = 1; i < count; i++) {
      const other = (first + i) % count;
      if (costOf(this.#endpoints[other]!) < costOf(this.#endpoints[this.#turn]!)) this.#turn = other;
    }
    return this.#endpoints[this.#turn]!;
  }
}
