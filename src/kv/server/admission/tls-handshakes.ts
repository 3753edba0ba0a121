/** Schedules a server's TLS handshakes. A client without TLS gets an error; Node.js would only disconnect it. */
import type { Socket } from 'node:net';
import type { Server } from 'node:tls';
import { isConnected, takeHandshakes } from '../../../node-internals.ts';

/** PEM text. */
export interface ApiCertificate {
  readonly key: string;
  readonly cert: string;
}

/** The first byte of a TLS connection (RFC 8446 section 5.1). */
const HANDSHAKE_RECORD = 22;
const RECORD_HEADER_BYTES = 5;

/**
 * Must be called before anything else listens for the server's connections.
 * @param rejection returns the whole response for a client without TLS
 * @param schedule decides when a handshake begins
 */
export function controlHandshakes(
  server: Server,
  rejection: () => string,
  schedule: (socket: Socket, begin: () => void) => void,
): void {
  const startHandshake = takeHandshakes(server);
  server.on('connection', (socket: Socket) => {
    socket.on('error', () => socket.destroy());
    let hello: Buffer = Buffer.alloc(0);
    // Waiting for the whole first record also keeps a silent connection from costing the memory of a TLS session.
    socket.on('data', function collect(chunk: Buffer) {
      hello = hello.length === 0 ? chunk : Buffer.concat([hello, chunk]);
      const isTls = hello[0] === HANDSHAKE_RECORD;
      if (isTls && (hello.length < RECORD_HEADER_BYTES || hello.length < recordBytes(hello))) return;
      socket.off('data', collect);
      if (!isTls) return void socket.end(rejection());
      socket.pause().unshift(hello);
      schedule(socket, () => socket.destroyed || startHandshake(socket));
    });
  });
  server.on('secureConnection', (socket) => {
    socket.allowHalfOpen = true;
    socket.disableRenegotiation();
    // If the client resets the connection now, sending the session tickets fails. Node.js reports that as an orderly end
    // of input, and then never completes a write, so the socket and its request would stay open.
    setImmediate(() => isConnected(socket) || socket.destroy());
  });
}

const recordBytes = (record: Buffer): number => RECORD_HEADER_BYTES + Math.min(record.readUInt16BE(3), 2 ** 14);
