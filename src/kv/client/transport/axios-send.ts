/** Implements `HttpSend` with axios and keep-alive connections. */
import {
  type ClientRequest,
  Agent as HttpAgent,
  type IncomingMessage,
  type RequestOptions,
  request as requestHttp,
} from 'node:http';
import { Agent as HttpsAgent, request as requestHttps } from 'node:https';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import axios, { type AxiosResponse } from 'axios';
import { type HttpResponse, type HttpSend, NotSent } from './http-send.js';

export interface AxiosSend {
  readonly send: HttpSend;
  /** Closes all connections. */
  close(): void;
}

function toResponse(response: AxiosResponse): HttpResponse {
  const headers: Record<string, string | undefined> = {};
  for (const [name, value] of Object.entries(response.headers)) {
    headers[name.toLowerCase()] = Array.isArray(value) ? value.join(', ') : String(value);
  }
  const data: unknown = response.data;
  if (!Buffer.isBuffer(data)) throw new Error('invariant: the response body is a Buffer');
  return { status: response.status, headers, body: data };
}

/**
 * Tracks whether a request ever had a connection; if not, it was definitely not sent. The error code cannot tell: Linux
 * also reports EHOSTUNREACH for an established connection once retransmissions time out (tcp(7)).
 */
class ConnectionTracker {
  connected = false;

  /** Called by axios instead of `http.request` or `https.request`. */
  readonly request = (options: RequestOptions, onResponse: (response: IncomingMessage) => void): ClientRequest => {
    const request = (options.protocol === 'https:' ? requestHttps : requestHttp)(options, onResponse);
    return request.once('socket', (socket) => this.#watch(socket));
  };

  #watch(socket: Socket): void {
    // Without a route, the connect has already failed by the time the socket event fires.
    if (socket.destroyed) return;
    if (!socket.connecting) {
      this.connected = true;
      return;
    }
    // With TLS, nothing is sent until the handshake completes.
    socket.once(socket instanceof TLSSocket ? 'secure' : 'connect', () => {
      // Node has already destroyed the socket if the certificate is untrusted.
      this.connected = !socket.destroyed;
    });
  }
}

/** `waitedMs` is used only in timeout messages. */
function toError(error: unknown, waitedMs: number, maybeSent: boolean): Error {
  // A host with several addresses fails with an AggregateError, which often has a code but no message.
  const code = axios.isAxiosError(error) ? (error.code ?? '') : '';
  const message = error instanceof Error ? error.message || code : String(error);
  const what = maybeSent ? 'response' : 'connection';
  const why = code === 'ERR_CANCELED' ? `no ${what} within ${Math.round(waitedMs)} ms` : message;
  return maybeSent ? new Error(why) : new NotSent(why);
}

export function createAxiosSend(): AxiosSend {
  const httpAgent = new HttpAgent({ keepAlive: true, maxSockets: 256 });
  const httpsAgent = new HttpsAgent({ keepAlive: true, maxSockets: 256 });
  const instance = axios.create({
    adapter: 'http',
    httpAgent,
    httpsAgent,
    responseType: 'arraybuffer',
    // The retry loop interprets status codes.
    validateStatus: () => true,
    decompress: false,
    maxRedirects: 0,
    maxContentLength: Number.POSITIVE_INFINITY,
    maxBodyLength: Number.POSITIVE_INFINITY,
    // Ignore HTTP_PROXY.
    proxy: false,
    // Bodies are raw bytes.
    transformRequest: [(data: unknown) => data],
    transformResponse: [(data: unknown) => data],
  });
  const send: HttpSend = async ({ method, url, headers, body, timeoutMs, connectMs = timeoutMs }) => {
    const tracker = new ConnectionTracker();
    const abort = new AbortController();
    // Unlike axios's timeout, these also cover the connection queue, DNS lookup and connect.
    const requestTimer = setTimeout(() => abort.abort(), timeoutMs);
    const connectTimer = setTimeout(() => {
      if (!tracker.connected) abort.abort();
    }, connectMs);
    try {
      const response = await instance.request({
        method,
        url,
        headers: { Accept: '*/*', 'Accept-Encoding': 'identity', 'User-Agent': 'quorate-client', ...headers },
        data: body === undefined ? undefined : Buffer.from(body.buffer, body.byteOffset, body.byteLength),
        transport: tracker,
        signal: abort.signal,
      });
      return toResponse(response);
    } catch (error) {
      throw toError(error, tracker.connected ? timeoutMs : connectMs, tracker.connected);
    } finally {
      clearTimeout(requestTimer);
      clearTimeout(connectTimer);
    }
  };
  return {
    send,
    close() {
      httpAgent.destroy();
      httpsAgent.destroy();
    },
  };
}
