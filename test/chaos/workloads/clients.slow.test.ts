import { expect, it, onTestFinished, vi } from 'vitest';
import { createClient } from '../../../src/kv/chaos/workloads/clients.ts';
import type { WorkloadContext } from '../../../src/kv/chaos/workloads/workload.ts';
import type { HttpSend } from '../../../src/kv/client/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';

const ENDPOINTS = ['http://127.0.0.1:7001', 'http://127.0.0.1:7002'];

it('finds the endpoint of a probe, whose path has no `/v1/`', async () => {
  const send = vi.fn<HttpSend>(() => new Promise(() => undefined));
  const nodeAt = vi.fn((_endpoint: string) => 'n1');
  const context: Partial<WorkloadContext> = {
    name: 'w',
    endpoints: ENDPOINTS,
    currentEndpoints: () => ENDPOINTS,
    random: new SeededRandom('1'),
    nodeAt,
    send,
  };
  const client = createClient(context as WorkloadContext, 0);
  onTestFinished(() => client.close());
  client.get('k').catch(() => undefined);
  await vi.waitUntil(() => send.mock.calls.some(([{ url }]) => url.endsWith('/livez')), 10_000);
  expect(new Set(nodeAt.mock.calls.flat())).toEqual(new Set(ENDPOINTS));
});
