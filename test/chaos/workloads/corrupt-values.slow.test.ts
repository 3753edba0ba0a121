/** Tests that the single-key workloads report corrupt values instead of throwing. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Journal } from '../../../src/kv/chaos/monitor/journal.ts';
import { APPEND } from '../../../src/kv/chaos/workloads/append.ts';
import { checkWorkload } from '../../../src/kv/chaos/workloads/check.ts';
import { COUNTER } from '../../../src/kv/chaos/workloads/counter.ts';
import { REGISTER } from '../../../src/kv/chaos/workloads/register.ts';
import { WorkloadSet } from '../../../src/kv/chaos/workloads/workload-set.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';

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
    server.on('request', ({ method }) => method === 'GET' && ++reads === 10 && enough.abort());
    const endpoints = [`http://127.0.0.1:${port}`];
    const shared = {
      endpoints,
      currentEndpoints: () => endpoints,
      nodeAt: String,
      testbed: null,
      keys: 1,
      random: new SeededRandom('1'),
    };
    const journal = new Journal(
      () => performance.now(),
      () => undefined,
    );
    const workloads = new WorkloadSet([workload], shared, { prefix: 'x/', limitMs: 10_000 }, journal);
    try {
      await workloads.prepare();
      workloads.start();
      await once(enough.signal, 'abort');
      await workloads.stop(true);
      await workloads.finish();
      const anomalies = checkWorkload(workload, workloads.histories()[0]!.history);
      expect(journal.crashes).toEqual([]);
      expect(JSON.stringify(anomalies.map(({ evidence }) => evidence))).toContain('half a val');
    } finally {
      workloads.close();
    }
  });
});
