/** Proxies in front of a cluster's nodes, which put an example program through the failures that it claims to handle. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { pipeline } from 'node:stream';
import type { ErrorCode } from '../../../src/kv/api/errors.ts';
import { problemResponse } from '../../../src/kv/server/http/server/response.ts';
import type { LocalNode } from '../support/local-cluster.ts';

const STREAM = { 'Content-Type': 'text/event-stream; charset=utf-8' };

function reject(res: ServerResponse, code: ErrorCode): void {
  const { status, headers, body } = problemResponse({ code, detail: 'injected' }, 1);
  res.writeHead(status, headers).end(body);
}

function forward(node: LocalNode, req: IncomingMessage, res: ServerResponse, respond: (from: IncomingMessage) => void) {
  const upstream = request(node.http + req.url, { method: req.method, headers: req.headers }, respond);
  upstream.on('error', () => res.destroy());
  req.pipe(upstream);
}

export class FaultyProxy {
  readonly endpoints: string[] = [];
  /** The node and the cursor of each request for a watch. */
  readonly watches: { node: LocalNode; cursor: string }[] = [];
  renewals = 0;
  #transactions = 0;
  readonly #servers: Server[] = [];

  static async start(nodes: readonly LocalNode[]): Promise<FaultyProxy> {
    const proxy = new FaultyProxy();
    for (const node of nodes) {
      const server = createServer((req, res) => proxy.#handle(node, req, res)).listen(0, '127.0.0.1');
      await once(server, 'listening');
      proxy.#servers.push(server);
      proxy.endpoints.push(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    }
    return proxy;
  }

  close(): void {
    for (const server of this.#servers) server.close().closeAllConnections();
  }

  #handle(node: LocalNode, req: IncomingMessage, res: ServerResponse): void {
    const { pathname, searchParams } = new URL(req.url!, node.http);
    const relay = (prelude = '') =>
      forward(node, req, res, (from) => {
        res.writeHead(from.statusCode!, from.headers).write(prelude);
        pipeline(from, res, () => {});
      });
    if (pathname.endsWith('/renew')) this.renewals += 1;
    if (pathname === '/v1/txn') {
      const count = ++this.#transactions;
      // The first two are applied, but their responses are lost.
      if (count === 1) return forward(node, req, res, (from) => from.resume().on('end', () => res.destroy()));
      if (count === 3)
        return forward(node, req, res, (from) => from.resume().on('end', () => reject(res, 'outcome_unknown')));
      if (count === 5) return reject(res, 'overloaded');
      if (count === 6) return reject(res, 'no_leader');
    }
    if (pathname === '/v1/watch') {
      const count = this.watches.push({ node, cursor: searchParams.get('cursor') ?? '' });
      // Announces a key that does not exist, and that the program must discard again.
      const put = (name: string) =>
        `event: put\nid: ${name}\ndata: ${JSON.stringify({ key: searchParams.get('prefix') + name, value: 'x' })}\n\n`;
      if (count === 1) return void res.writeHead(200, STREAM).end(`${put('expired')}event: put\nid: cut-off\n`);
      if (count === 2) return reject(res, 'cursor_expired');
      if (count === 3) return relay(`${put('interrupted')}event: reset\nid: reset\ndata: {}\n\n`);
    }
    relay();
  }
}
