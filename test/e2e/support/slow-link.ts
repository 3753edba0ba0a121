/** A TCP proxy that limits the rate of everything sent to one address, over all connections together. */
import { connect, createServer, type Server, type Socket } from 'node:net';

/** A timer may fire this late without lowering the rate. */
const BURST_MS = 20;

export class SlowLink {
  bytesPerS = Number.POSITIVE_INFINITY;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  /** When the link will have carried the bytes received so far. */
  #freeAtMs = 0;

  private constructor(targetPort: number) {
    this.#server = createServer({ noDelay: true }, (client) => this.#forward(client, targetPort));
  }

  static async open(port: number, targetPort: number): Promise<SlowLink> {
    const link = new SlowLink(targetPort);
    await new Promise<void>((resolve, reject) => link.#server.once('error', reject).listen(port, '127.0.0.1', resolve));
    return link;
  }

  #forward(client: Socket, port: number): void {
    const target = connect({ port, host: '127.0.0.1', noDelay: true });
    for (const socket of [client, target]) {
      this.#sockets.add(socket);
      socket.on('error', () => undefined);
      socket.on('close', () => {
        this.#sockets.delete(socket);
        client.destroy();
        target.destroy();
      });
    }
    target.pipe(client);
    client.on('data', (chunk) => {
      const nowMs = performance.now();
      this.#freeAtMs = Math.max(this.#freeAtMs, nowMs - BURST_MS) + (1000 * chunk.length) / this.bytesPerS;
      const send = (): boolean => target.write(chunk, () => client.resume());
      client.pause();
      if (this.#freeAtMs <= nowMs) send();
      else setTimeout(send, this.#freeAtMs - nowMs);
    });
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await new Promise((done) => this.#server.close(done));
  }
}
