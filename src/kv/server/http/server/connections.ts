/**
 * Closes the idle connections of a node that leaves service. `http.Server.close` is not enough: it treats a connection
 * whose response is still buffered as idle, which truncates the response for a slow reader.
 */
import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { stopAccepting } from '../../../../node-internals.ts';
import { connectionOf } from './connection.ts';

export class Connections {
  readonly #server: Server;
  readonly #open = new Set<Socket>();
  /** How many bytes each connection had received when a sweep last found it idle. */
  readonly #idleAtBytes = new WeakMap<Socket, number>();

  constructor(server: Server) {
    this.#server = server;
    const track = (socket: Socket): void => {
      this.#open.add(socket);
      socket.once('close', () => this.#open.delete(socket));
    };
    server.on('connection', track).on('secureConnection', track);
  }

  /**
   * Closes the connections that have been idle since the previous sweep. A busy client's next write may already be in
   * transit while its connection looks idle; closing then would leave the client unsure of the outcome.
   */
  sweep(): void {
    for (const socket of this.#open) {
      // The TCP socket of a TLS connection has no `Connection`. It is idle only before its handshake.
      if (!(connectionOf(socket)?.isIdle ?? socket.bytesRead === 0)) continue;
      if (this.#idleAtBytes.get(socket) === socket.bytesRead) socket.destroy();
      else this.#idleAtBytes.set(socket, socket.bytesRead);
    }
  }

  /** Stops accepting connections, and resolves when all are closed. Those still open after `graceMs` are destroyed. */
  close(graceMs: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#destroyAll(), graceMs);
      stopAccepting(this.#server, (error) => {
        clearTimeout(timer);
        // Stops the server's own timer.
        this.#server.close();
        if (error === undefined || error.code === 'ERR_SERVER_NOT_RUNNING') resolve();
        else reject(error);
      });
    });
  }

  /** Unlike `closeAllConnections`, includes sockets that sent CONNECT. */
  #destroyAll(): void {
    for (const socket of this.#open) socket.destroy();
  }
}
