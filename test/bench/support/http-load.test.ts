/** Checks that the load generator hides neither stalls nor failures. */
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { httpRequest, type LoadOptions, withLoad } from './http-load.js';

async function loadOn(listener: RequestListener): Promise<LoadOptions> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const endpoints = [`http://127.0.0.1:${(server.address() as AddressInfo).port}`];
  return { endpoints, connections: 1, request: () => httpRequest('GET /') };
}

it('charges a stall to every scheduled request, even if it outlasts the measured period', async () => {
  let stall: Promise<void>;
  const options = await loadOn((_, response) => void stall.then(() => response.end('ok')));
  const result = await withLoad({ ...options, rate: 100 }, (load) => {
    const period = sleep(200);
    stall = period.then(() => sleep(20));
    return load.measure(period);
  });
  expect(result.requests).toBeGreaterThan(10);
  expect(result.p50Ms).toBeGreaterThan(50);
});

it('counts error responses and closed connections', async () => {
  const statuses = [200, 503, 201, 404];
  const options = await loadOn(({ socket }, response) => {
    if (statuses.length === 0) socket.end();
    else Object.assign(response, { statusCode: statuses.shift() }).end('body');
  });
  expect(await withLoad(options, (load) => load.measure(load.drained()))).toMatchObject({ errors: 3 });
});
