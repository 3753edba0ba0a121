/** Configures axios for Node.js, with keep-alive connections. The browser build replaces this module. */
import {
  type AgentOptions,
  type ClientRequest,
  Agent as HttpAgent,
  type IncomingMessage,
  type RequestOptions,
  request as requestHttp,
} from 'node:http';
import { Agent as HttpsAgent, request as requestHttps } from 'node:https';
import type { Socket } from 'node:net';
import { type SecureContext, TLSSocket } from 'node:tls';
import type { QuorateClientOptions } from '../types.ts';
import { IdleConnections } from './idle-connections.ts';
import type { Platform } from './platform.ts';
import { followTrust } from './trust.ts';
import { WorkerConnections } from './worker-connections.ts';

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

/** Gets the current CAs for each connection. Given `ca` itself, an agent would parse it each time, and hash it per request. */
class TrustingAgent extends HttpsAgent {
  readonly #trust: () => SecureContext | undefined;

  constructor(options: AgentOptions, trust: () => SecureContext | undefined) {
    super(options);
    this.#trust = trust;
  }

  override createConnection(...[options, callback]: Parameters<HttpsAgent['createConnection']>) {
    const trusting = { ...options, secureContext: this.#trust() };
    return super.createConnection(trusting, callback);
  }
}

const ONE_CONNECTION: AgentOptions = { keepAlive: true, maxSockets: 1 };

export function createPlatform(ca: QuorateClientOptions['ca']): Platform {
  const trust = followTrust(ca);
  const agentsWith = (options: AgentOptions) => ({
    httpAgent: new HttpAgent(options),
    httpsAgent: new TrustingAgent(options, trust),
  });
  const pooled = agentsWith({ keepAlive: true, maxSockets: 256 });
  // Streams stay open, so they would exhaust the pool.
  const unpooled = agentsWith({});
  // Long polls would exhaust the pool too. They get keep-alive agents, because a lock waiter repeats its poll.
  const polling = agentsWith({ keepAlive: true });
  const byWorker = new WorkerConnections();
  const agents = (): HttpAgent[] => [...[pooled, unpooled, polling].flatMap(Object.values), ...byWorker.agents];
  const idle = new IdleConnections(agents);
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
    configure: ({ stream, longPoll, worker }, onConnect, abandoned) => ({
      ...(stream ? unpooled : longPoll ? polling : pooled),
      transport: {
        request(options: RequestOptions, onResponse: (response: IncomingMessage) => void): ClientRequest {
          idle.closeOld();
          const isSecure = options.protocol === 'https:';
          const send = (agent = options.agent): ClientRequest =>
            (isSecure ? requestHttps : requestHttp)({ ...options, agent }, onResponse);
          const newAgent = (): HttpAgent =>
            isSecure ? new TrustingAgent(ONE_CONNECTION, trust) : new HttpAgent(ONE_CONNECTION);
          const isAimed = worker !== undefined && !stream && !longPoll;
          const origin = `${options.protocol}${options.hostname}:${options.port}`;
          const request = (isAimed && byWorker.request(origin, worker, newAgent, send)) || send();
          idle.track(request, abandoned);
          return request.once('socket', (socket) => watchSocket(socket, onConnect));
        },
      },
    }),
    explainTlsError,
    // A stream that is aborted before it is read must not raise an unhandled error.
    chunksOf: (body) => (body as IncomingMessage).on('error', () => {}),
    close() {
      for (const agent of agents()) agent.destroy();
    },
  };
}
