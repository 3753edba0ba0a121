/**
 * The adapter of `HttpSend` on axios, with connections kept alive.
 */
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
  /** Ends idle connections, so that the process can end. */
  close(): void;
}

function answer(response: AxiosResponse): HttpResponse {
  const headers: Record<string, string | undefined> = {};
  for (const [name, value] of Object.entries(response.headers)) {
    headers[name.toLowerCase()] = Array.isArray(value) ? value.join(', ') : String(value);
  }
  const data: unknown = response.data;
  if (!Buffer.isBuffer(data)) throw new Error('invariant: axios gives a Buffer for responseType arraybuffer on Node');
  return { status: response.status, headers, body: data };
}

/**
 * Sees whether a request was ever given a connection. Until then no byte of it has left, however it ends: refused, cut off while a
 * machine that is switched off does not answer, or in the queue for one of the connections. The reason alone does not tell: a
 * connection that was there may end by the same codes, long after it has carried the request (what routers say meanwhile is the
 * reason that Linux gives in the end, tcp(7)).
 */
class Connecting {
  /** Whether the request may have left. */
  done = false;

  /** What axios calls in place of `node:http` and `node:https`. */
  readonly request = (options: RequestOptions, answered: (response: IncomingMessage) => void): ClientRequest => {
    const request = (options.protocol === 'https:' ? requestHttps : requestHttp)(options, answered);
    return request.once('socket', (socket) => this.#watch(socket));
  };

  #watch(socket: Socket): void {
    // Where the system knows no way there it has refused before this is told. Nothing is written to a socket that has ended.
    if (socket.destroyed) return;
    if (!socket.connecting) {
      this.done = true;
      return;
    }
    // With TLS nothing is written before the handshake is done: no TLS there, or none that both know, is no connection either.
    socket.once(socket instanceof TLSSocket ? 'secure' : 'connect', () => {
      // Node has looked at the certificate by now, and has closed the connection where it does not trust it.
      this.done = !socket.destroyed;
    });
  }
}

/** `waitedMs`: if it was cut off. */
function failure(error: unknown, waitedMs: number, mayHaveLeft: boolean): Error {
  // A name with several addresses fails as an AggregateError with a code of its own and often without a message.
  const code = axios.isAxiosError(error) ? (error.code ?? '') : '';
  const message = error instanceof Error ? error.message || code : String(error);
  const what = mayHaveLeft ? 'answer' : 'connection';
  const why = code === 'ERR_CANCELED' ? `no ${what} within ${Math.round(waitedMs)} ms` : message;
  return mayHaveLeft ? new Error(why) : new NotSent(why);
}

export function createAxiosSend(): AxiosSend {
  const httpAgent = new HttpAgent({ keepAlive: true, maxSockets: 256 });
  const httpsAgent = new HttpsAgent({ keepAlive: true, maxSockets: 256 });
  const instance = axios.create({
    adapter: 'http',
    httpAgent,
    httpsAgent,
    responseType: 'arraybuffer',
    // Every status is an answer; what it means is decided by the retry rules, not by axios.
    validateStatus: () => true,
    decompress: false,
    maxRedirects: 0,
    maxContentLength: Number.POSITIVE_INFINITY,
    maxBodyLength: Number.POSITIVE_INFINITY,
    // A cluster's nodes are reached directly, whatever HTTP_PROXY says.
    proxy: false,
    // Bodies are bytes already.
    transformRequest: [(data: unknown) => data],
    transformResponse: [(data: unknown) => data],
  });
  const send: HttpSend = async ({ method, url, headers, body, timeoutMs, connectMs = timeoutMs }) => {
    const connecting = new Connecting();
    const cutOff = new AbortController();
    // axios's own timeout watches the socket only once there is one; these cover the queue for a connection, name lookup and connecting too.
    const end = setTimeout(() => cutOff.abort(), timeoutMs);
    const connected = setTimeout(() => {
      if (!connecting.done) cutOff.abort();
    }, connectMs);
    try {
      const response = await instance.request({
        method,
        url,
        headers: { Accept: '*/*', 'Accept-Encoding': 'identity', 'User-Agent': 'quorate-client', ...headers },
        data: body === undefined ? undefined : Buffer.from(body.buffer, body.byteOffset, body.byteLength),
        transport: connecting,
        signal: cutOff.signal,
      });
      return answer(response);
    } catch (error) {
      throw failure(error, connecting.done ? timeoutMs : connectMs, connecting.done);
    } finally {
      clearTimeout(end);
      clearTimeout(connected);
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
