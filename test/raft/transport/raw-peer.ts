/** Raw socket peers for sending invalid input to a transport and inspecting its output. */
import { connect, createServer, type Server, type Socket } from 'node:net';
import type { Channel } from '../../../src/raft/index.ts';
import { encodeHello, encodeHelloResponse, HandshakeReader } from '../../../src/raft/transport/handshake.ts';
import { FrameParser, writeFragment } from '../../../src/raft/transport/wire-frame.ts';
import { until } from './tcp-world.ts';

/** One whole frame as a single fragment. */
export function fragment(channel: Channel, payload: Uint8Array): Buffer {
  const out = Buffer.alloc(12 + payload.length);
  writeFragment(out, 0, channel, payload, 0, payload.length);
  return out;
}

/** A client that records the bytes it receives. */
export class RawClient {
  readonly socket: Socket;
  received: Buffer = Buffer.alloc(0);
  closed = false;

  constructor(port: number) {
    this.socket = connect({ host: '127.0.0.1', port });
    this.socket.on('data', (chunk: Buffer) => {
      this.received = Buffer.concat([this.received, chunk]);
    });
    this.socket.on('error', () => {});
    this.socket.on('close', () => {
      this.closed = true;
    });
  }

  /** Performs the handshake as `node`. A null target makes it a discovery probe. */
  async sendHello(node: string, target: string | null, clusterId: string | null = 'c1'): Promise<void> {
    this.socket.write(encodeHello({ clusterId, node, incarnation: 'raw', target }));
    await until(() => this.received.length > 0, 'a hello response');
  }

  ended(): Promise<void> {
    return until(() => this.closed, 'the connection to be closed');
  }
}

/** A server that acknowledges bytes only on request. */
export class RawServer {
  readonly frames: { readonly channel: Channel; readonly bytes: number }[] = [];
  readonly sockets: Socket[] = [];
  receivedBytes = 0;
  readonly #server: Server;
  readonly #node: string;
  readonly #handshake: Buffer | null;
  readonly #parsers: FrameParser[] = [];

  private constructor(node: string, handshake: Buffer | null) {
    this.#node = node;
    this.#handshake = handshake;
    this.#server = createServer((socket) => this.#accept(socket));
  }

  /** `handshake` overrides the normal hello response. */
  static async open(node: string, handshake: Buffer | null = null): Promise<RawServer> {
    const server = new RawServer(node, handshake);
    await new Promise<void>((resolve) => server.#server.listen(0, '127.0.0.1', resolve));
    return server;
  }

  get address(): string {
    const address = this.#server.address();
    if (address === null || typeof address === 'string') throw new Error('not listening');
    return `127.0.0.1:${address.port}`;
  }

  #accept(socket: Socket): void {
    this.sockets.push(socket);
    socket.on('error', () => {});
    const reader = new HandshakeReader();
    const parser = new FrameParser(64 * 1024 * 1024, (channel, frame) => {
      this.frames.push({ channel, bytes: frame.length });
    });
    this.#parsers.push(parser);
    let greeted = false;
    socket.on('data', (chunk: Buffer) => {
      if (greeted) {
        this.receivedBytes += chunk.length;
        parser.push(chunk);
      } else if (reader.push(chunk) !== null) {
        greeted = true;
        const identity = { clusterId: 'c1', node: this.#node, incarnation: 'raw' };
        socket.write(
          this.#handshake ?? encodeHelloResponse({ ...identity, rejection: null, maxFrameBytes: 64 * 1024 * 1024 }),
        );
      }
    });
  }

  acknowledge(bytes: number): void {
    const count = Buffer.alloc(8);
    count.writeBigUInt64LE(BigInt(bytes));
    this.sockets.at(-1)!.write(count);
  }

  async close(): Promise<void> {
    for (const socket of this.sockets) socket.destroy();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }
}
