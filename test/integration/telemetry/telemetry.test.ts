/** Replica metrics across repeated scrapes. */

import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { metrics } from '@opentelemetry/api';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { startTelemetry, type Telemetry } from '../../../src/kv/telemetry/telemetry.js';
import { SimCluster } from '../../support/sim-cluster.js';
import { keyOn, run, transfer } from '../txn/helpers.js';

let cluster: SimCluster;
let telemetry: Telemetry;
const server = createServer((req, res) => telemetry.prometheus(req, res));

beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  telemetry = startTelemetry('n3');
  telemetry.observe(cluster.node('n3'), cluster.machine('n3').log!);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
});

afterEach(async () => {
  vi.useRealTimers();
  server.close();
  await telemetry.close();
  metrics.disable();
});

async function page(): Promise<string> {
  return (await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/metrics`)).text();
}

/** Returns the metric's value per group. */
async function scrape(metric: string): Promise<Record<string, number>> {
  const text = await page();
  const lines = text.matchAll(new RegExp(`^quorate_${metric}\\{.*group="(\\w+)".*\\} (\\d+)$`, 'gm'));
  return Object.fromEntries([...lines].map(([, group, value]) => [group, Number(value)]));
}

it('identifies the service and node', async () => {
  const target = (await page()).split('\n').find((line) => line.startsWith('target_info'));
  expect(target).toContain('service_name="quorate"');
  expect(target).toContain('service_instance_id="n3"');
});

it('reports transactions', async () => {
  cluster.replica(cluster.leaderOf(1)!, 1).transferLeader('n3');
  await cluster.until(() => cluster.leaderOf(1) === 'n3', 'the transfer');
  await run(cluster, transfer(keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')));
  expect(await page()).toMatch(/^quorate_txn_attempts_total\{.*mode="parallel",outcome="committed".*\} 1$/m);
  expect([await scrape('txn_records'), await scrape('txn_locked_keys')]).toMatchObject([{ s1: 1 }, { s1: 0 }]);
});

it('stops reporting a removed replica', async () => {
  expect(Object.keys(await scrape('raft_leader')).sort()).toEqual(['controller', 's1', 's2']);
  await cluster.settle(cluster.node('n3').host.remove(2));
  for (const metric of ['raft_leader', 'raft_applied_index', 'raft_damaged']) {
    expect(Object.keys(await scrape(metric)).sort(), metric).toEqual(['controller', 's1']);
  }
});

it('serves concurrent scrapes', async () => {
  for (const terms of await Promise.all([scrape('raft_term'), scrape('raft_term'), scrape('raft_term')])) {
    expect(Object.keys(terms).sort()).toEqual(['controller', 's1', 's2']);
  }
});

it('reports current values after the wall clock is set back', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() });
  await scrape('raft_applied_index');
  vi.setSystemTime(Date.now() - 3_600_000);
  await scrape('raft_applied_index');
  for (let i = 0; i < 20; i++) await cluster.put('n1', `key-${i}`, 'value');
  await cluster.scheduler.runFor(1_000);
  const { applied } = cluster.replica('n3', 1);
  expect(applied).toBeGreaterThan(5);
  expect(await scrape('raft_applied_index')).toMatchObject({ s1: applied });
});

it('can be started twice in one process', async () => {
  await telemetry.close();
  telemetry = startTelemetry('n3');
  telemetry.observe(cluster.node('n3'), cluster.machine('n3').log!);
  expect(Object.keys(await scrape('raft_leader')).sort()).toEqual(['controller', 's1', 's2']);
});
