/** What the listeners need to know about the sockets of Node.js. */
import type { ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';

/** A server socket, with the undeclared Node.js internals that are used here. */
export interface ServerSocket extends Duplex {
  readonly _httpMessage?: ServerResponse | null;
  readonly bytesRead?: number;
  readonly remoteAddress?: string | undefined;
  /** `getpeername` returns an error number once the connection has been reset. `remoteAddress` is cached. */
  readonly _handle?: { getpeername(result: object): number } | null;
  /** Set on a TLS socket. */
  readonly _parent?: ServerSocket | null;
}

/** Returns the socket below a TLS socket, or a plain socket itself. Closing either one closes both. */
export const tcpSocketOf = (socket: ServerSocket): ServerSocket => socket._parent ?? socket;
