/**
 * Everything that relies on undocumented behaviour of the HTTP, TLS and socket modules of Node.js. Each function does
 * something that the public interface cannot. test/node-internals.test.ts fails if a version of Node.js behaves otherwise.
 */
import type { EventEmitter } from 'node:events';
import type { ServerResponse } from 'node:http';
import { Server, Socket } from 'node:net';
import type { Server as TlsServer } from 'node:tls';

interface InternalSocket extends Socket {
  readonly _parent?: InternalSocket | null;
  readonly _handle?: { getpeername(result: object): number } | null;
}

/**
 * Returns the TCP socket below a TLS socket, or a plain socket itself. Closing either one closes both. In an event of
 * the TLS socket, close only that one: Node.js 26 would otherwise free the session while OpenSSL is using it.
 */
export const tcpSocketOf = (socket: Socket): Socket => (socket as InternalSocket)._parent ?? socket;

/** Asks the kernel whether the connection still exists. `remoteAddress` makes the same call, but caches its result. */
export const isConnected = (socket: Socket): boolean =>
  (tcpSocketOf(socket) as InternalSocket)._handle?.getpeername({}) === 0;

/** Removes the listener that Node.js has just added for an event, and returns a function that calls it. */
function takeListener(emitter: EventEmitter, event: string): (argument?: unknown) => void {
  const listener = emitter.listeners(event).at(-1) as () => void;
  emitter.off(event, listener);
  return listener.bind(emitter);
}

/**
 * Keeps a new TLS server from starting handshakes by itself, and returns the function that starts one. A failed
 * handshake closes its socket; an HTTPS server would otherwise report it as a malformed request.
 */
export function takeHandshakes(server: TlsServer): (socket: Socket) => void {
  server.removeAllListeners('tlsClientError').on('tlsClientError', (_error, socket) => socket.destroy());
  return takeListener(server, 'connection');
}

export interface HttpParser {
  /** Parses input. The server emits the requests and errors in it before this returns. */
  write(bytes: Buffer): void;
  /** Reports an incomplete request as an error, or else ends the socket, even if a response is outstanding. */
  end(): void;
}

interface SocketControl {
  /** Receives the socket's input in place of the parser. */
  onData(chunk: Buffer): void;
  /** The server resumes the socket after each request. While this returns false, a paused socket stays paused. */
  mayResume(): boolean;
  /** Called after a response with `Connection: close`. Returns true if it takes over closing the socket. */
  deferClose(): boolean;
}

/** Disconnects a socket from its HTTP parser, which the caller then feeds. Call it when the server emits the socket. */
export function takeHttpParser(socket: Socket, { onData, mayResume, deferClose }: SocketControl): HttpParser {
  const parser = { write: takeListener(socket, 'data'), end: takeListener(socket, 'end') };
  // The parser reads from the socket in native code until a `data` listener is added.
  socket.on('data', onData);
  socket.resume = () => (mayResume() ? Socket.prototype.resume.call(socket) : socket);
  socket.destroySoon = () => deferClose() || Socket.prototype.destroySoon.call(socket);
  return parser;
}

/** False if the connection will be closed after this response, because of the request or of `closeAfter`. */
export const keepsAlive = (res: ServerResponse): boolean => res.shouldKeepAlive;

/** Makes a response close its connection. Has no effect once the headers have been sent. */
export function closeAfter(res: ServerResponse): void {
  res.shouldKeepAlive = false;
}

/** Like `server.close`, but leaves idle connections open. `done` is called when all connections have closed. */
export function stopAccepting(server: Server, done: (error?: NodeJS.ErrnoException) => void): void {
  Server.prototype.close.call(server, done);
}
