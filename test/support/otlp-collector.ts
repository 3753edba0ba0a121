/** Receives OTLP trace exports over HTTP until the test ends. */
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { createGunzip } from 'node:zlib';
import { onTestFinished } from 'vitest';

export async function startCollector() {
  const received: { headers: IncomingHttpHeaders; body: string }[] = [];
  const server = createServer(async (req, res) => {
    const body = await text(req.headers['content-encoding'] === 'gzip' ? req.pipe(createGunzip()) : req);
    if (req.url === '/v1/traces') received.push({ headers: req.headers, body });
    else res.statusCode = 404;
    res.end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, received };
}
