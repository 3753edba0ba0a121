/** A real Prometheus scrapes a secure cluster and evaluates the shipped alert rules and dashboard. */
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { readRepositoryFile } from '../support/repository.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { HAS_PROMETHEUS, type Prometheus, promtool, RULES, startPrometheus } from './support/prometheus.ts';
import { outputOf } from './support/test-cluster.ts';

const POLLING = { timeout: 30_000, interval: 500 };

let cluster: LocalCluster;
let client: QuorateClient;

beforeAll(async () => {
  cluster = await LocalCluster.start({ secure: true, redis: true });
  client = cluster.connect();
  // The log's slot belongs to s1.
  await client.txn().append('{b}', 'entry').put('{b}/.consumers/c', '0').commit();
  await client.admin.setQuota('app/', 2 ** 30);
});

afterAll(() => cluster.close());

const quorate = (...args: string[]) => outputOf(cluster, args);

const metricsOf = async (group: string) =>
  String((await rawRequest((await cluster.leaderOf(group)).http, '/metrics')).body);
const CONSUMER_LAG = /^(# \w+ )?quorate_log_consumer_lag\b.*\n+/gm;

/** The controller's leader exports every metric but the lag of consumers, for which it would have to lead a shard. */
const scrape = async () =>
  (await metricsOf('controller')).replace(CONSUMER_LAG, '') +
  ((await metricsOf('s1')).match(CONSUMER_LAG) ?? []).join('');

it('exports exactly the documented metrics, types and labels from the start', async () => {
  const rows = readRepositoryFile('docs/operators/monitoring.md').matchAll(
    /^\| `(\w+)` \| (counter|gauge|histogram) \|(.*?)\|/gm,
  );
  const documented = [...rows].map(([, name, type, labels]) => [name, type, 'node', ...(labels!.match(/\w+/g) ?? [])]);
  const exported = async () =>
    [...(await scrape()).matchAll(/^# TYPE (?!target_info)(\w+) (\w+)\n(.*)/gm)]
      .map(([, name, type, series]) => [name, type, ...(series!.match(/\w+(?==")/g) ?? [])])
      .sort();
  await expect.poll(exported, { timeout: 10_000 }).toEqual(documented.sort());
});

describe.skipIf(!HAS_PROMETHEUS)('Prometheus', () => {
  let prometheus: Prometheus;
  const labelsOf = async (query: string) => (await prometheus.query(query)).map(({ metric }) => metric);

  async function withoutData(queries: readonly string[]): Promise<string[]> {
    const results = await Promise.all(queries.map(prometheus.query));
    return queries.filter((_, i) => results[i]!.length === 0);
  }

  beforeAll(async () => {
    prometheus = await startPrometheus(cluster);
    return prometheus.close;
  });

  it('finds nothing to lint', async () => {
    expect(promtool(['check', 'metrics'], await scrape())).toBeNull();
  });

  it('times every request, and agrees with the statistics API', async () => {
    await until('the first scrapes', 30_000, async () => (await labelsOf('up == 1')).length === 3, POLLING.interval);
    for (let i = 0; i < 400; i++) {
      await client.put(`key-${i}`, 'value');
      await client.get(`key-${i}`);
    }
    const timed = 'sum by (operation) (quorate_http_request_duration_seconds_count{operation=~"get|put"}) == 400';
    await expect.poll(() => labelsOf(timed), POLLING).toHaveLength(2);
    const reads = async () => {
      const { samples, interval_ms } = await client.admin.stats();
      return samples.reduce((sum, sample) => sum + (sample.reads.per_s * interval_ms) / 1_000, 0);
    };
    await expect.poll(reads, POLLING).toBe(400);
  });

  it('has data for every dashboard query, and for every selector of the alert rules', async () => {
    await quorate('move', '--slots=0-99', '--to=s2', '--watch');
    await quorate('backup', 'create', join(cluster.dir, 'backup'));
    const redis = await RespClient.connect(cluster.node('n1').redis!, cluster.access);
    await redis.call('HSET', 'h', 'f', 'v');
    redis.close();
    const dashboard = readRepositoryFile('deploy/monitoring/dashboard.json')
      .replaceAll('$job', 'quorate')
      .replaceAll('$namespace', '.*')
      .replaceAll('$__rate_interval', '5m');
    const panels: { targets?: { expr: string }[] }[] = JSON.parse(dashboard).panels;
    const queries = panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr));
    // No mirror is running.
    const selectors = RULES.flatMap(({ expr }) => expr.match(/\b(quorate_(?!mirror)\w+|up)(\{.*?\})?/g) ?? []);
    expect(queries.length).toBeGreaterThan(30);
    await expect.poll(() => withoutData([...queries, ...selectors]), POLLING).toEqual([]);
  });
});
