/** Tests that the single-key workloads report corrupt values instead of throwing. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { APPEND } from './append.js';
import { COUNTER } from './counter.js';
import { REGISTER } from './register.js';

let writes = 0;

/** Stub server that returns a corrupt value for every read. */
const server = createServer((req, res) => {
  req.resume();
  res.setHeader('X-Quorate-Epoch', '1');
  if (req.method === 'PUT') writes++;
  const revision = `${writes + 1}`;
  const headers = { ETag: `"${revision}"`, 'X-Quorate-Version': '1', 'X-Quorate-Shard': 's1' };
  if (req.method === 'DELETE') {
    const missing = { type: 'about:blank', title: 'Not found', status: 404, code: 'not_found', detail: 'no such key' };
    return void res.writeHead(404, { 'Content-Type': 'application/problem+json' }).end(JSON.stringify(missing));
  }
  if (req.method === 'GET') return void res.writeHead(200, headers).end('half a val');
  const stored = { key: 'k', key_encoding: 'utf8', revision, version: 1, shard: 's1' };
  res.writeHead(201, { ...headers, 'Content-Type': 'application/json' }).end(JSON.stringify(stored));
});
beforeAll(() => new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve)));
afterAll(() => void server.close());

describe('a corrupt value', () => {
  it.each([REGISTER, APPEND, COUNTER])('is reported by $name without crashing a client', async (workload) => {
    const { port } = server.address() as AddressInfo;
    const enough = new AbortController();
    let reads = 0;
    server.on('request', ({ method }) => method === 'GET' && ++reads === 100 && enough.abort());
    const run = workload.start({
      endpoints: [`http://127.0.0.1:${port}`],
      testbed: null,
      limitMs: 10_000,
      prefix: 'x/',
      random: new SimRandom('1'),
      now: () => performance.now(),
      signal: enough.signal,
    });
    try {
      await run.prepare();
      await run.run();
      await run.finish();
      expect(run.check().map(({ message }) => message)).toContainEqual(expect.stringContaining('half a val'));
    } finally {
      run.close();
    }
  });
});
