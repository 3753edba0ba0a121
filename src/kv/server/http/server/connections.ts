/**
 * Tracks connections for graceful shutdown. `http.Server.close` is not enough: it treats a connection whose response is
 * still buffered as idle, which truncates the response for a slow reader.
 */
import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { stopAccepting } from '../../../../node-internals.js';
import { connectionOf } from './connection.js';

/**
 * Delay before idle connections are closed. A busy client's next write may already be in transit while its connection
 * looks idle; closing then would leave the client unsure of the outcome.
 */
const IDLE_DELAY_MS = 500;

export class Connections {
  readonly #server: Server;
  readonly #open = new Set<Socket>();

  constructor(server: Server) {
    this.#server = server;
    const track = (socket: Socket): void => {
      this.#open.add(socket);
      socket.once('close', () => this.#open.delete(socket));
    };
    server.on('connection', track).on('secureConnection', track);
  }

  /** Resolves when all connections are closed. Those still open after `graceMs` are destroyed. */
  close(graceMs: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#destroyAll(), graceMs);
      const idleTimer = setTimeout(() => this.#closeIdle(), Math.min(IDLE_DELAY_MS, graceMs));
      // Further requests on open connections are served, with `Connection: close`.
      stopAccepting(this.#server, (error) => {
        clearTimeout(timer);
        clearTimeout(idleTimer);
        if (error === undefined || error.code === 'ERR_SERVER_NOT_RUNNING') resolve();
        else reject(error);
      });
    });
  }

  /** Unlike `closeAllConnections`, includes sockets that sent CONNECT. */
  #destroyAll(): void {
    for (const socket of this.#open) socket.destroy();
  }

  #closeIdle(): void {
    for (const socket of this.#open) {
      const response = connectionOf(socket)?.pendingResponse;
      if (response?.headersSent !== true) continue;
      response.once('close', () => this.#closeIdle());
      return;
    }
    // Node.js considers a connection busy until its first request completes.
    for (const socket of this.#open) if (socket.bytesRead === 0) socket.destroy();
    this.#server.close();
  }
}
