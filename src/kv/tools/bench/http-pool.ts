/**
 * Sends the measured requests over HTTP/1.1, with one request at a time on each keep-alive connection.
 *
 * `QuorateClient` would hide failures by retrying and delay requests for batches. Also, it and `node:http` take so much
 * CPU per request that on a small host, they would add half or more to the measured median.
 */
import { connect, isIP, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls, type SecureContext } from 'node:tls';
import { Credentials } from '../../client/calls/credentials.js';
import type { QuorateClientOptions } from '../../client/index.js';
import { systemClock } from '../../client/system-ports.js';
import { followTrust } from '../../client/transport/trust.js';

export interface BenchRequest {
  readonly method: 'GET' | 'PUT' | 'POST';
  /** Already encoded, without a query. */
  readonly path: string;
  /** Header lines, each ending in CRLF. */
  readonly headers?: string;
  /** ASCII. */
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
  readonly idle: Connection[];
  inFlight: number;
  avoidUntilMs: number;
  wasUnreachable: boolean;
}

const CONNECT_TIMEOUT_MS = 2_000;
/** How long other endpoints are preferred to one that has failed. */
const AVOID_MS = 2_000;
const RECONNECT_DELAY_MS = 100;
const MAX_SERVER_TIMEOUT_MS = 60_000;
/** Only the start of a response is kept. It holds the headers, and an error or the outcome of a transaction. */
const MAX_KEPT_BYTES = 16 * 1024;
const LAST_CHUNK = '\r\n0\r\n\r\n';

class Connection {
  readonly #socket: Socket;
  #pending: { resolve(response: string): void; reject(error: Error): void } | null = null;
  #start = '';
  #tail = '';
  #receivedBytes = 0;

  constructor(url: URL, secureContext: SecureContext | undefined) {
    const host = url.hostname.replace(/^\[|\]$/g, '');
    const isSecure = url.protocol === 'https:';
    const address = { host, port: Number(url.port || (isSecure ? 443 : 80)) };
    this.#socket = isSecure
      ? connectTls({ ...address, secureContext, servername: isIP(host) === 0 ? host : undefined })
      : connect(address);
    this.#socket
      .setNoDelay(true)
      .once(isSecure ? 'secureConnect' : 'connect', () => this.#pending?.resolve(''))
      .on('data', (chunk: Buffer) => this.#receive(chunk))
      // A host with several addresses fails with an AggregateError, which has a code but no message.
      .on('error', (error: NodeJS.ErrnoException) => this.#pending?.reject(new Error(error.message || error.code)))
      .on('close', () => this.#pending?.reject(new Error('the connection was closed')));
  }

  get isOpen(): boolean {
    return this.#socket.writable;
  }

  /** Resolves with the start of the response. Without a request, waits until the connection is established. */
  exchange(request: string | null, timeoutMs: number): Promise<string> {
    const onTimeout = () => this.#socket.destroy(new Error(`no response within ${Math.round(timeoutMs)} ms`));
    const timer = setTimeout(onTimeout, timeoutMs);
    return new Promise<string>((resolve, reject) => {
      this.#pending = { resolve, reject };
      if (request !== null) this.#socket.write(request, 'latin1');
    }).finally(() => clearTimeout(timer));
  }

  close(): void {
    this.#socket.destroy();
  }

  #receive(chunk: Buffer): void {
    this.#receivedBytes += chunk.length;
    if (this.#start.length < MAX_KEPT_BYTES) this.#start += chunk.toString('latin1', 0, MAX_KEPT_BYTES);
    const headEnd = this.#start.indexOf('\r\n\r\n');
    if (headEnd < 0) return;
    const head = this.#start.slice(0, headEnd);
    const length = /\ncontent-length: *(\d+)/i.exec(head)?.[1];
    if (length === undefined) {
      // A proxy may send the body in chunks. No value of the workload contains a line break, so the end is unambiguous.
      this.#tail = (this.#tail + chunk.subarray(-LAST_CHUNK.length).toString('latin1')).slice(-LAST_CHUNK.length);
      if (this.#tail !== LAST_CHUNK) return;
    } else if (this.#receivedBytes < headEnd + 4 + Number(length)) return;
    this.#pending?.resolve(this.#start);
    this.#start = this.#tail = '';
    this.#receivedBytes = 0;
    if (/\nconnection: *close/i.test(head)) this.close();
  }
}

export class HttpPool {
  readonly #options: PoolOptions;
  readonly #endpoints: readonly Endpoint[];
  readonly #trust: () => SecureContext | undefined;
  readonly #credentials: Credentials;
  readonly #clusterHeader: string;
  #turn = 0;

  constructor(options: PoolOptions) {
    const { endpoints, ca, token, clusterId } = options;
    this.#options = options;
    this.#endpoints = endpoints.map((url) => ({
      url: new URL(url),
      idle: [],
      inFlight: 0,
      avoidUntilMs: 0,
      wasUnreachable: false,
    }));
    this.#trust = followTrust(ca);
    this.#credentials = new Credentials(token, systemClock);
    this.#clusterHeader = clusterId === null ? '' : `X-Quorate-Cluster: ${clusterId}\r\n`;
  }

  /**
   * Sends a request at most once, and resolves with the start of the response's body. If an endpoint accepts no
   * connection, nothing has been sent, so the others are tried until the timeout. A request is also sent again if its
   * token was rejected and has been replaced.
   * @throws Error if the status is not 2xx, the connection breaks or the timeout passes
   */
  async send({ method, path, headers = '', body = '' }: BenchRequest): Promise<string> {
    const { timeoutMs } = this.#options;
    const deadlineMs = performance.now() + timeoutMs;
    for (let attempts = 1; ; attempts++) {
      const endpoint = this.#pick();
      const { url, idle } = endpoint;
      let connection = idle.pop();
      while (connection?.isOpen === false) connection = idle.pop();
      let isSent = false;
      endpoint.inFlight++;
      try {
        if (connection === undefined) {
          connection = new Connection(url, this.#trust());
          await connection.exchange(null, Math.min(CONNECT_TIMEOUT_MS, deadlineMs - performance.now()));
        }
        isSent = true;
        const target = `${url.pathname.replace(/\/+$/, '')}${path}?timeout=${Math.min(timeoutMs, MAX_SERVER_TIMEOUT_MS)}ms`;
        const length = method === 'GET' ? '' : `Content-Length: ${body.length}\r\n`;
        const { token } = this.#credentials;
        const access =
          token === undefined ? this.#clusterHeader : `Authorization: Bearer ${token}\r\n${this.#clusterHeader}`;
        const request = `${method} ${target} HTTP/1.1\r\nHost: ${url.host}\r\n${access}${headers}${length}\r\n${body}`;
        const response = await connection.exchange(request, Math.max(1, deadlineMs - performance.now()));
        idle.push(connection);
        const status = response.slice('HTTP/1.1 '.length, 'HTTP/1.1 200'.length);
        const content = response.slice(response.indexOf('\r\n\r\n') + 4);
        if (status.startsWith('2')) return content;
        if (status === '401' && this.#credentials.recover(token).kind === 'replaced') continue;
        throw new Error(
          `status ${status}: ${/"detail":"((?:[^"\\]|\\.)*)"/.exec(content)?.[1] ?? content.slice(0, 200)}`,
        );
      } catch (error) {
        endpoint.avoidUntilMs = performance.now() + AVOID_MS;
        if (!isSent && !endpoint.wasUnreachable) this.#options.onUnreachable(url.origin, error as Error);
        endpoint.wasUnreachable ||= !isSent;
        if (isSent || performance.now() + RECONNECT_DELAY_MS >= deadlineMs)
          throw new Error(`${method} ${url.origin}${path}: ${(error as Error).message}`);
      } finally {
        endpoint.inFlight--;
      }
      if (attempts >= this.#endpoints.length) await sleep(RECONNECT_DELAY_MS);
    }
  }

  /** Closes the connections. No request may be in flight. */
  close(): void {
    for (const connection of this.#endpoints.flatMap(({ idle }) => idle)) connection.close();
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
