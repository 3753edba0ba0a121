/** Traces from an application, through the client and real nodes, to an OTLP receiver. */

import { expect, test } from 'vitest';
import { startCollector } from '../support/otlp-collector.ts';
import { traceApplication } from '../support/traced-application.ts';
import { clusterForTest } from './support/test-cluster.ts';

interface ResourceSpans {
  resource: { attributes: { key: string; value: { stringValue: string } }[] };
  scopeSpans: { spans: { name: string; traceId: string; spanId: string; parentSpanId?: string }[] }[];
}

function spansOf({ resource, scopeSpans }: ResourceSpans) {
  const node = resource.attributes.find(({ key }) => key === 'service.instance.id')?.value.stringValue;
  return scopeSpans.flatMap(({ spans }) => spans).map((span) => ({ ...span, node }));
}

test('one trace spans two nodes, and is exported at shutdown', async () => {
  const { url, received } = await startCollector();
  const environment = {
    OTEL_EXPORTER_OTLP_ENDPOINT: url,
    OTEL_EXPORTER_OTLP_PROTOCOL: 'http/json',
    OTEL_TRACES_SAMPLER: 'parentbased_always_off',
    OTEL_BSP_SCHEDULE_DELAY: '600000',
  };
  const cluster = await clusterForTest({ config: { log: { level: 'debug' } }, launch: () => ({ environment }) });
  // The hash tags `b` and `a` belong to s1 and s2.
  const keys = ['{b}secret', '{a}secret'] as const;
  const leader = await cluster.leaderOf('s1');
  const entry = cluster.nodes.find((node) => node !== leader)!;
  const client = cluster.connect({ endpoints: [entry.http], direct: false });
  for (const key of keys) await client.put(key, 'untraced');

  const application = traceApplication();
  const traced = (work: () => Promise<unknown>) =>
    application.startActiveSpan('work', (span) => work().then(() => span.spanContext()));
  const write = await traced(() => client.put(keys[0], 'secret'));
  const txn = await traced(() => client.txn().put(keys[0], 'secret').put(keys[1], 'secret').commit());
  const admin = await traced(() => client.admin.cluster());
  // Waits for the locks, and thus for the last phase.
  for (const key of keys) await client.put(key, 'untraced');
  expect(received).toEqual([]);
  expect(await Promise.all(cluster.nodes.map((node) => cluster.kill(node, 'SIGTERM')))).toEqual([0, 0, 0]);

  const spans = received.flatMap(({ body }): ResourceSpans[] => JSON.parse(body).resourceSpans).flatMap(spansOf);
  const below = ({ spanId }: { spanId: string }): typeof spans =>
    spans.filter((span) => span.parentSpanId === spanId).flatMap((span) => [span, ...below(span)]);
  const { traceId } = write;
  expect(below(write)).toMatchObject([
    { traceId, node: entry.id, name: 'PUT /v1/kv/{key}' },
    { traceId, node: entry.id, name: 'forward Write' },
    { traceId, node: leader.id, name: 'serve Write' },
    { traceId, node: leader.id, name: 'raft commit' },
  ]);
  const phases = ['prepare', 'decide', 'finish'].flatMap((phase) => [`txn ${phase}`, 'raft commit']);
  const names = below(txn).map(({ name }) => name);
  expect(names.filter((name) => !/^(forward|serve) /.test(name))).toEqual(['POST /v1/txn', 'txn', ...phases]);
  expect(below(admin)).toMatchObject([{ name: 'GET /v1/cluster' }]);
  expect(cluster.logOf(entry)).toContain(`"trace_id":"${traceId}"`);
  expect(JSON.stringify(received)).not.toContain('secret');
});
