/**
 * The end of a server that lets its clients have what they asked for. Node's own `close` also ends connections that are idle, and
 * takes for idle one whose answer has been written but not sent: a slow reader would get a part of it.
 */
import type { Server, ServerResponse } from 'node:http';
import { Server as TcpServer } from 'node:net';
import type { Duplex } from 'node:stream';

/** What node keeps on a server's socket, and does not declare. */
export interface AnsweringSocket extends Duplex {
  readonly _httpMessage?: ServerResponse | null;
  /** Of a `net.Socket`. */
  readonly bytesRead?: number;
  /** What has been written and the system has not taken yet. */
  readonly _handle?: { readonly writeQueueSize: number } | null;
}

/**
 * A client that works sends its next request as soon as it has an answer, so it may be on its way while its connection looks idle from here. Ended
 * then, nobody could tell it what became of a write. Whoever sends nothing for this long is at rest.
 */
const REST_MS = 500;

export class Connections {
  readonly #server: Server;
  readonly #open = new Set<AnsweringSocket>();

  constructor(server: Server) {
    this.#server = server;
    server.on('connection', (socket) => {
      this.#open.add(socket);
      socket.once('close', () => this.#open.delete(socket));
    });
  }

  /** Resolves when the last one is gone; what is left after `grace_ms` is cut off. */
  close(graceMs: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#cutOff(), graceMs);
      const rest = setTimeout(() => this.#endIdle(), Math.min(REST_MS, graceMs));
      // This alone stops accepting, and ends nothing. Requests that still come are answered, each as the last of its connection.
      TcpServer.prototype.close.call(this.#server, (error) => {
        clearTimeout(timer);
        clearTimeout(rest);
        const code = error && 'code' in error ? error.code : undefined;
        if (error === undefined || code === 'ERR_SERVER_NOT_RUNNING') resolve();
        else reject(error);
      });
    });
  }

  /** Node's own `closeAllConnections` passes over those that wanted a tunnel (CONNECT). */
  #cutOff(): void {
    for (const socket of this.#open) socket.destroy();
  }

  #endIdle(): void {
    for (const { _httpMessage: answer } of this.#open) {
      if (answer?.writableEnded !== true) continue;
      answer.once('close', () => this.#endIdle());
      return;
    }
    // Node takes a connection on which nothing has come yet for busy.
    for (const socket of this.#open) if (socket.bytesRead === 0) socket.destroy();
    this.#server.close();
  }
}
