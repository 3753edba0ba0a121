/** Checks that the load generator hides neither stalls nor failures. */
import { EventEmitter, once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';
import { httpRequest, type LoadOptions, withLoad } from './http-load.js';

async function loadOn(listener: RequestListener): Promise<LoadOptions> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const endpoints = [`http://127.0.0.1:${(server.address() as AddressInfo).port}`];
  return { endpoints, connections: 1, request: () => httpRequest('GET /') };
}

it('charges a stall to every scheduled request, even if it outlasts the measured period', async () => {
  const now = vi.spyOn(performance, 'now').mockReturnValue(0);
  onTestFinished(() => now.mockRestore());
  const server = new EventEmitter();
  const options = await loadOn((_, response) => {
    server.emit('request');
    setImmediate(() => {
      now.mockReturnValue(220);
      response.end('ok');
    });
  });
  const period = once(server, 'request').then(() => now.mockReturnValue(200));
  const result = await withLoad({ ...options, rate: 100 }, (load) => load.measure(period));
  expect(result).toMatchObject({ requests: 20, p50Ms: expect.closeTo(120, 0), maxMs: expect.closeTo(220, 0) });
});

it('counts error responses and closed connections', async () => {
  const statuses = [200, 503, 201, 404];
  const options = await loadOn(({ socket }, response) => {
    if (statuses.length === 0) socket.end();
    else Object.assign(response, { statusCode: statuses.shift() }).end('body');
  });
  expect(await withLoad(options, (load) => load.measure(load.drained()))).toMatchObject({ errors: 3 });
});
