/** Opens peer sockets and listeners, over plain TCP or mutual TLS. */
import { lookup as lookUp } from 'node:dns';
import { createServer, connect as dialTcp, type LookupFunction, type Server, type Socket } from 'node:net';
import { connect as dialTls, Server as TlsServer } from 'node:tls';
import { tcpSocketOf } from '../../node-internals.ts';
import type { HostPort } from './address.ts';
import type { LinkContext } from './link-context.ts';
import { type PeerTls, tlsProblem } from './peer-tls.ts';

type LookupCallback = Parameters<LookupFunction>[2];
interface LookupWaiter {
  readonly done: LookupCallback;
  readonly abandoned: () => boolean;
}

/** Dials waiting for a DNS lookup, by host. */
const lookups = new Map<string, LookupWaiter[]>();
/** Results that arrived after their dials had timed out, by host. Each is used at most once. */
const lateResults = new Map<string, Parameters<LookupCallback>>();
/** Longer than the maximum backoff between two dials. */
const LATE_RESULT_TTL_MS = 5_000;

/**
 * Shares a DNS lookup between successive dials. If the first name server is down, a lookup takes longer (5 s by
 * default) than the dial timeout, so separate lookups would never finish in time.
 */
function sharedLookup(host: string, options: Parameters<LookupFunction>[1], waiter: LookupWaiter): void {
  const late = lateResults.get(host);
  lateResults.delete(host);
  if (late !== undefined) return void setImmediate(() => waiter.done(...late));
  const waiting = lookups.get(host) ?? [];
  if (waiting.push(waiter) > 1) return;
  lookups.set(host, waiting);
  lookUp(host, options, (...result) => {
    lookups.delete(host);
    if (result[0] === null && waiting.every(({ abandoned }) => abandoned())) {
      lateResults.set(host, result);
      setTimeout(() => lateResults.get(host) === result && lateResults.delete(host), LATE_RESULT_TTL_MS).unref();
    }
    for (const { done } of waiting) done(...result);
  });
}

/** A shared DNS lookup that omits the given addresses. */
const lookupExcept =
  (except: ReadonlySet<string>, abandoned: () => boolean): LookupFunction =>
  (host, options, done) => {
    const filter: LookupCallback = (error, found) => {
      const left = Array.isArray(found) ? found.filter(({ address }) => !except.has(address)) : [];
      if (error !== null || left.length > 0) done(error, left);
      else done(new Error(`${host} has no other address`), left);
    };
    sharedLookup(host, options, { done: except.size === 0 ? done : filter, abandoned });
  };

interface Dialled {
  readonly socket: Socket;
  /** The event that signals that the connection is established. */
  readonly ready: 'connect' | 'secureConnect';
}

/** Connects to `to`. If the host is a name, skips the addresses in `except`. */
export function dial(to: HostPort, tls: PeerTls | undefined, except: ReadonlySet<string>): Dialled {
  let socket: Socket;
  const lookup = lookupExcept(except, () => socket.destroyed);
  if (tls === undefined) {
    socket = dialTcp({ host: to.host, port: to.port, noDelay: true, lookup });
    return { socket, ready: 'connect' };
  }
  // A peer is identified by its node id, not by its address; see `PeerCertificate`.
  socket = dialTls({ ...to, lookup, secureContext: tls.secureContext, checkServerIdentity: () => undefined });
  socket.setNoDelay(true);
  return { socket, ready: 'secureConnect' };
}

export interface Listener {
  readonly address: HostPort;
  /** Exempts the connection with this `remoteName` from the limit on handshakes. */
  keep(remote: string): void;
  /** Applies to later connections. */
  setTls(tls: PeerTls): void;
  close(): Promise<void>;
}

/** Starts listening, or rejects if the port cannot be bound. `accepted` receives each established socket. */
export function listen(
  at: HostPort,
  tls: PeerTls | undefined,
  { handshakeMs, handshakes }: { readonly handshakeMs: number; readonly handshakes: number },
  accepted: (socket: Socket) => void,
  report: LinkContext['report'],
): Promise<Listener> {
  const server =
    tls === undefined ? createServer({ noDelay: true }, accepted) : tlsServer(tls, handshakeMs, accepted, report);
  const failed = (remote: string, reason: string): void => report({ name: 'listener', node: null, remote, reason });
  const sockets = new Set<Socket>();
  // Oldest first. Under TLS, `accepted` gets a different socket object with the same remote name.
  const pending = new Map<Socket, string>();
  server.on('connection', (socket: Socket) => {
    sockets.add(socket);
    pending.set(socket, remoteName(socket));
    socket.once('close', () => {
      sockets.delete(socket);
      pending.delete(socket);
    });
    if (pending.size <= handshakes) return;
    // Rejecting the newest instead would let silent connections lock out real peers, which send their hello at once.
    const [oldest, remote] = pending.entries().next().value!;
    pending.delete(oldest);
    oldest.destroy();
    failed(remote, `more than ${handshakes} connections without a handshake; closed the oldest`);
  });
  const keep = (remote: string): void => {
    for (const [socket, name] of pending) if (name === remote) pending.delete(socket);
  };
  const setTls = ({ options }: PeerTls): void => {
    if (!(server instanceof TlsServer)) throw new Error('invariant: the listener was opened with TLS');
    server.setSecureContext(options);
  };
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    // In a worker, `node:cluster` would otherwise accept the connections in the supervisor.
    server.listen({ port: at.port, host: at.host, exclusive: true }, () => {
      server.off('error', reject);
      // An accept error, such as running out of file descriptors, must not crash the node.
      server.on('error', (error) => failed('', error.message));
      resolve({
        address: { host: at.host, port: boundPort(server) },
        keep,
        setTls,
        close: () => closeServer(server, sockets),
      });
    });
  });
}

function tlsServer(
  { options }: PeerTls,
  handshakeMs: number,
  accepted: (socket: Socket) => void,
  report: LinkContext['report'],
): Server {
  const server = new TlsServer({
    ...options,
    requestCert: true,
    rejectUnauthorized: true,
    handshakeTimeout: handshakeMs,
  });
  server.on('secureConnection', (socket) => {
    socket.setNoDelay(true);
    accepted(socket);
  });
  server.on('tlsClientError', (error, socket) => {
    // The TLS socket may be closed by now, but the TCP socket below it has cached the address.
    const remote = remoteName(tcpSocketOf(socket));
    const problem = tlsProblem(socket, error);
    if (problem !== null) report({ name: 'inbound_refused', node: null, remote, reason: problem });
    socket.destroy();
  });
  return server;
}

function boundPort(server: Server): number {
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('invariant: a TCP server has a port');
  return address.port;
}

function closeServer(server: Server, sockets: ReadonlySet<Socket>): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
    for (const socket of sockets) socket.destroy();
  });
}

export function remoteName(socket: Socket): string {
  return `${socket.remoteAddress ?? '?'}:${socket.remotePort ?? '?'}`;
}
