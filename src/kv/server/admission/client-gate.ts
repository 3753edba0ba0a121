/** The limits that all of a node's client listeners share: memory, time and connections. See docs/design/overload.md. */
import type { Server, Socket } from 'node:net';
import { Server as TlsServer } from 'node:tls';
import type { ApiError } from '../../api/index.ts';
import { AnonymousConnections } from './anonymous-connections.ts';
import { type Client, Clients } from './clients.ts';
import { ConnectionDrain } from './connection-drain.ts';
import { ConnectionLimit, type ConnectionProtocol, type RequestKind } from './connection-limit.ts';
import { PauseGuard } from './pause-guard.ts';
import type { SiblingUsage } from './sibling-usage.ts';
import { controlHandshakes } from './tls-handshakes.ts';

/** Charged for a TLS handshake, whose time is spent in native code. */
const HANDSHAKE_MS = 0.7;

export const TOO_MANY_REQUESTS: ApiError = {
  code: 'overloaded',
  detail: "the token has exceeded its role's requests_per_second on this node; retry later",
};

export class ClientGate {
  readonly clients: Clients;
  /** Unlimited until `setLimit` is called. */
  readonly connections = new ConnectionLimit();
  readonly drain = new ConnectionDrain();
  readonly pauses: PauseGuard;
  readonly #anonymous: AnonymousConnections | null;

  /**
   * @param inflightBytes the memory that requests on keys may hold together
   * @param isSecure true with TLS or tokens. Connections then have `ANONYMOUS_LIMITS` until they are admitted.
   * @param maxMessageAgeMs see `PauseGuard`
   * @param siblings only in a node with several workers
   */
  constructor(inflightBytes: number, isSecure: boolean, maxMessageAgeMs = () => 0, siblings?: SiblingUsage) {
    this.pauses = new PauseGuard(maxMessageAgeMs);
    this.clients = new Clients(inflightBytes, siblings);
    this.#anonymous = isSecure ? new AnonymousConnections() : null;
  }

  /**
   * Subjects a new server's connections to the limits.
   * @param tlsRequired returns the whole response of a TLS server to a client without TLS
   */
  guard(server: Server, protocol: ConnectionProtocol, tlsRequired: () => string): void {
    const { connections, clients } = this;
    if (server instanceof TlsServer) {
      controlHandshakes(server, tlsRequired, (socket, begin) => {
        connections.markStarted(socket);
        clients.scheduler.anonymous.run(begin, HANDSHAKE_MS);
      });
      server.on('secureConnection', (socket) => connections.add(socket, protocol));
    }
    server.on('connection', (socket) => {
      this.pauses.onAccept(socket);
      this.#anonymous?.add(socket);
      connections.add(socket, protocol);
    });
  }

  /** Call for each request that has a valid token. If it returns false, the response must close the connection. */
  admit(socket: Socket, client: Client, kind: RequestKind): boolean {
    if (!this.connections.admit(socket, client.name, kind)) return false;
    this.#anonymous?.release(socket);
    if (kind === 'data') this.drain.noteRequest(socket);
    return true;
  }
}
