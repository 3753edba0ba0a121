/** Receives OTLP trace exports over HTTP until the test ends. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { onTestFinished } from 'vitest';

export async function startCollector() {
  const received: { type: string | undefined; body: string }[] = [];
  const server = createServer(async (req, res) => {
    if (req.url === '/v1/traces') received.push({ type: req.headers['content-type'], body: await text(req) });
    else res.statusCode = 404;
    res.end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, received };
}
