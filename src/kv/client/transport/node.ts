/** Configures axios for Node.js, with keep-alive connections. The browser build replaces this module. */
import {
  type ClientRequest,
  Agent as HttpAgent,
  type IncomingMessage,
  type RequestOptions,
  request as requestHttp,
} from 'node:http';
import { Agent as HttpsAgent, request as requestHttps } from 'node:https';
import type { Socket } from 'node:net';
import { createSecureContext, TLSSocket } from 'node:tls';
import type { Platform } from './platform.js';

/**
 * Reports when a request has a connection. An error code cannot tell whether it had one: Linux also reports
 * EHOSTUNREACH for an established connection once retransmissions time out (tcp(7)).
 */
function watchSocket(socket: Socket, onConnect: () => void): void {
  // Without a route, the connect has already failed by the time the socket event fires.
  if (socket.destroyed) return;
  if (!socket.connecting) return onConnect();
  // With TLS, nothing is sent until the handshake completes.
  socket.once(socket instanceof TLSSocket ? 'secureConnect' : 'connect', onConnect);
}

const explainTlsError: Platform['explainTlsError'] = ({ message, request }) => {
  if (/wrong version number|packet length too long/.test(message)) return 'the server does not use TLS; use http://';
  const socket = (request as ClientRequest | undefined)?.socket;
  const untrusted = socket instanceof TLSSocket && socket.authorizationError;
  return untrusted ? `the server's certificate is not trusted: ${message.split(';')[0]}` : null;
};

export function createPlatform(ca: string | undefined): Platform {
  if (ca?.includes('CERTIFICATE-----') === false) {
    throw new RangeError('ca: must be the contents of a PEM certificate file');
  }
  // Given `ca` itself, an agent would parse it for every connection and hash it for every request.
  const trust = ca === undefined ? {} : { secureContext: createSecureContext({ ca }) };
  const pool = { keepAlive: true, maxSockets: 256 };
  const pooled = { httpAgent: new HttpAgent(pool), httpsAgent: new HttpsAgent({ ...pool, ...trust }) };
  // Streams stay open, so they would exhaust the pool.
  const unpooled = { httpAgent: new HttpAgent(), httpsAgent: new HttpsAgent(trust) };
  // Long polls would exhaust the pool too. They get keep-alive agents, because a lock waiter repeats its poll.
  const reuse = { keepAlive: true };
  const polling = { httpAgent: new HttpAgent(reuse), httpsAgent: new HttpsAgent({ ...reuse, ...trust }) };
  return {
    defaults: {
      adapter: 'http',
      headers: { Accept: '*/*', 'Accept-Encoding': 'identity', 'User-Agent': 'quorate-client' },
      // A proxy may compress despite Accept-Encoding, and compressed bytes must not be returned as the value.
      decompress: true,
      maxRedirects: 0,
      // Ignore HTTP_PROXY.
      proxy: false,
    },
    configure: ({ stream, longPoll }, onConnect) => ({
      ...(stream ? unpooled : longPoll ? polling : pooled),
      transport: {
        request(options: RequestOptions, onResponse: (response: IncomingMessage) => void): ClientRequest {
          const request = (options.protocol === 'https:' ? requestHttps : requestHttp)(options, onResponse);
          return request.once('socket', (socket) => watchSocket(socket, onConnect));
        },
      },
    }),
    explainTlsError,
    // A stream that is aborted before it is read must not raise an unhandled error.
    chunksOf: (body) => (body as IncomingMessage).on('error', () => {}),
    close() {
      for (const agent of [pooled, unpooled, polling].flatMap(Object.values)) agent.destroy();
    },
  };
}
