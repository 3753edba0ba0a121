/** Runs the real HTTP server over fake services, with an HTTP client that sends paths verbatim and a raw socket. */

import { once } from 'node:events';
import { Agent, type IncomingHttpHeaders, request } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { ANONYMOUS, type AuthService, type Limits } from '../../../../src/kv/api/auth/access.ts';
import { ClientGate } from '../../../../src/kv/server/admission/client-gate.ts';
import { createHttpApi, type HttpApi, type HttpApiOptions } from '../../../../src/kv/server/http/http-api.ts';
import { TRUSTED_CALLER } from '../../../support/http-exchange.ts';
import { FakeAdmin, FakeKv } from './fake-services.ts';

export const VALUE_BYTES = 1_048_576;

export interface Reply {
  status: number;
  headers: IncomingHttpHeaders;
  body: Buffer;
  text: string;
  json(): Record<string, unknown>;
}

export interface LogLine {
  level: string;
  fields: Record<string, unknown>;
  message: string;
}

export type FixtureConfig = Partial<HttpApiOptions['config'] & { inflightBytes: number; secure: boolean }>;

export class ApiFixture {
  readonly kv = new FakeKv();
  readonly admin = new FakeAdmin();
  readonly logged: LogLine[] = [];
  readonly recorded: { operation: string; status: number; durationMs: number }[] = [];
  /** Server-side sockets, in the order accepted. */
  readonly connections: Socket[] = [];
  readonly api: HttpApi;
  auth: AuthService = { authenticate: () => TRUSTED_CALLER, identify: () => TRUSTED_CALLER };
  readonly gate: ClientGate;
  debug = false;
  port = 0;
  readonly #agent = new Agent({ keepAlive: true });

  constructor(
    { inflightBytes = 64 * VALUE_BYTES, secure = false, ...config }: FixtureConfig = {},
    options: Partial<HttpApiOptions> = {},
  ) {
    this.gate = new ClientGate(inflightBytes, secure);
    const line =
      (level: string) =>
      (fields: object, message: string): void => {
        this.logged.push({ level, fields: { ...fields }, message });
      };
    this.api = createHttpApi({
      kv: this.kv,
      gate: this.gate,
      admin: this.admin.service,
      auth: {
        authenticate: (header, origin) => this.auth.authenticate(header, origin),
        identify: (header, origin) => this.auth.identify(header, origin),
      },
      config: {
        valueBytes: VALUE_BYTES,
        cors: null,
        hosts: null,
        ...config,
      },
      log: { isLevelEnabled: () => this.debug, debug: line('debug'), info: line('info'), error: line('error') },
      metrics: {
        recordRequest: (operation, status, durationMs) => this.recorded.push({ operation, status, durationMs }),
      },
      ...options,
    });
  }

  async start(): Promise<this> {
    this.api.server.on('connection', (socket) => this.connections.push(socket));
    this.api.server.listen(0, '127.0.0.1');
    await once(this.api.server, 'listening');
    this.port = (this.api.server.address() as AddressInfo).port;
    return this;
  }

  async stop(): Promise<void> {
    this.#agent.destroy();
    await this.api.close(0);
  }

  call(
    method: string,
    path: string,
    options: { headers?: Record<string, string>; body?: string | Buffer; chunked?: boolean } = {},
  ): Promise<Reply> {
    const { headers = {}, body, chunked = false } = options;
    const length = body === undefined || chunked ? {} : { 'Content-Length': String(Buffer.byteLength(body)) };
    return new Promise((resolve, reject) => {
      const req = request(
        { host: '127.0.0.1', port: this.port, method, path, headers: { ...length, ...headers }, agent: this.#agent },
        (res) => {
          const chunks: Buffer[] = [];
          res.on('data', (chunk: Buffer) => chunks.push(chunk));
          res.on('error', reject);
          res.on('end', () => {
            const whole = Buffer.concat(chunks);
            const text = whole.toString();
            resolve({
              status: res.statusCode ?? 0,
              headers: res.headers,
              body: whole,
              text,
              json: () => JSON.parse(text) as Record<string, unknown>,
            });
          });
        },
      );
      req.on('error', reject);
      if (chunked) req.setHeader('Transfer-Encoding', 'chunked');
      req.end(body);
    });
  }

  async socket(): Promise<RawSocket> {
    const socket = connect(this.port, '127.0.0.1');
    await once(socket, 'connect');
    return new RawSocket(socket);
  }

  /** Sends one request line verbatim on a new connection. */
  async raw(method: string, target: string): Promise<RawReply> {
    const socket = await this.socket();
    socket.write(`${method} ${target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n`);
    const text = await socket.untilClosed();
    return parseRaw(text);
  }
}

/** Takes `Authorization` as the id of a token that may do everything. */
export function authByToken(limits: Readonly<Record<string, Limits>> = {}): AuthService {
  const identify = (id = '') => ({ ...TRUSTED_CALLER, principal: { ...ANONYMOUS, id, limits: limits[id] ?? {} } });
  return { authenticate: identify, identify };
}

export interface RawReply {
  status: number;
  head: string;
  body: string;
}

export function parseRaw(text: string): RawReply {
  const gap = text.indexOf('\r\n\r\n');
  return { status: Number(text.slice(9, 12)), head: text.slice(0, gap), body: text.slice(gap + 4) };
}

export class RawSocket {
  readonly socket: Socket;
  received = '';
  closed = false;

  #wake: () => void = () => {};

  constructor(socket: Socket) {
    this.socket = socket;
    socket.setEncoding('latin1');
    socket.on('data', (chunk: string) => {
      this.received += chunk;
      this.#wake();
    });
    // Treat a reset like a normal close.
    socket.on('error', () => {});
    socket.on('close', () => {
      this.closed = true;
      this.#wake();
    });
  }

  write(data: string | Buffer): void {
    this.socket.write(typeof data === 'string' ? Buffer.from(data, 'latin1') : data);
  }

  /** Resolves when the condition holds or the connection closes. */
  async until(what: (received: string) => boolean): Promise<string> {
    while (!what(this.received) && !this.closed) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    return this.received;
  }

  untilClosed(): Promise<string> {
    return this.until(() => false);
  }
}
