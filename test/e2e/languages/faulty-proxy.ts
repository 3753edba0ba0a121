/** Proxies in front of a cluster's nodes, which put a client through the failures that it claims to handle. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { ErrorCode } from '../../../src/kv/api/errors.ts';
import { problemResponse } from '../../../src/kv/server/http/server/response.ts';

/** One request, and the ways to respond to it. */
export interface Exchange {
  readonly method: string;
  readonly url: URL;
  /** Forwards the request and its response. */
  relay(): void;
  /** Lets the node handle the request, and then closes the connection or responds with an error instead. */
  lose(code?: ErrorCode): void;
  reject(code: ErrorCode): void;
  /** Responds with the start of an event stream, and closes it. */
  stream(text: string): void;
}

export class FaultyProxy {
  readonly endpoints: string[] = [];
  /** The address to which each endpoint forwards. */
  readonly targets: string[];
  /** Each request for a watch, with its node's address. */
  readonly watches: URL[] = [];
  handle = (exchange: Exchange): void => exchange.relay();
  /** While set, nothing passes in either direction, and no connection is closed. */
  isCut = false;
  readonly #servers: Server[] = [];

  private constructor(targets: readonly string[]) {
    this.targets = [...targets];
  }

  static async start(targets: readonly string[]): Promise<FaultyProxy> {
    const proxy = new FaultyProxy(targets);
    for (const index of targets.keys()) {
      const server = createServer((req, res) => proxy.#receive(index, req, res)).listen(0, '127.0.0.1');
      await once(server, 'listening');
      proxy.#servers.push(server);
      proxy.endpoints.push(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    }
    return proxy;
  }

  close(): void {
    for (const server of this.#servers) server.close().closeAllConnections();
  }

  #receive(index: number, req: IncomingMessage, res: ServerResponse): void {
    if (this.isCut) return;
    // Like many proxies, this resolves `.` and `..` in the path.
    const url = new URL(req.url!, this.targets[index]);
    if (url.pathname === '/v1/watch') this.watches.push(url);
    const forward = (respond: (from: IncomingMessage) => void): void => {
      const upstream = request(url, { method: req.method, headers: req.headers, agent: false }, respond);
      req.pipe(upstream.on('error', () => res.destroy()));
      res.on('close', () => upstream.destroy());
    };
    const reject = (code: ErrorCode): void => {
      const { status, headers, body } = problemResponse({ code, detail: 'injected' }, 1);
      res.writeHead(status, headers).end(body);
    };
    this.handle({
      method: req.method!,
      url,
      reject,
      lose: (code) => forward((from) => from.resume().on('end', () => (code ? reject(code) : res.destroy()))),
      stream: (text) => res.writeHead(200, { 'Content-Type': 'text/event-stream', 'X-Quorate-Epoch': 1 }).end(text),
      relay: () =>
        forward((from) => {
          res.writeHead(from.statusCode!, from.headers);
          from.on('data', (chunk) => this.isCut || res.write(chunk));
          from.on('close', () => this.isCut || (from.complete ? res.end() : res.destroy()));
        }),
    });
  }
}
