/** The spans of requests and migrations on a simulated cluster, and the client's part in propagation. */
import { context, trace } from '@opentelemetry/api';
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';
import { expect, test } from 'vitest';
import { createOtelTracer } from '../../../src/kv/telemetry/traces/otel-tracer.ts';
import { get, put, SimCluster } from '../../support/sim-cluster.ts';
import { traceApplication } from '../../support/traced-application.ts';
import { loseResponse, simulate } from '../client/tapped-client.ts';
import { keyOn, startMove } from '../txn/helpers.ts';

async function tracedCluster({ nodesTrace = true } = {}) {
  const exporter = new InMemorySpanExporter();
  const tracer = createOtelTracer(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  const cluster = new SimCluster({ nodes: 3, shards: 2 });
  for (const machine of cluster.machines.values()) {
    if (nodesTrace) machine.tracer = tracer;
    await cluster.start(machine.id);
  }
  await cluster.untilHealthy();
  const key = keyOn(cluster, 1, 'k');
  await cluster.put('n1', key, 'v');
  /** Returns the names along each path from the children of a span to a leaf. */
  const pathsBelow = (parentId?: string): string[] =>
    exporter
      .getFinishedSpans()
      .filter((span) => span.parentSpanContext?.spanId === parentId)
      .flatMap((span) => {
        const below = pathsBelow(span.spanContext().spanId);
        return below.length === 0 ? [span.name] : below.map((path) => `${span.name} > ${path}`);
      });
  const span = tracer.start('request', {})!;
  span.end();
  const leader = cluster.leaderOf(1)!;
  return { cluster, key, span, leader, follower: leader === 'n1' ? 'n2' : 'n1', paths: pathsBelow };
}

test('traces a local and a forwarded write to the commit, and nothing without a span', async () => {
  const { cluster, key, span, leader, follower, paths } = await tracedCluster();
  await cluster.execute(leader, put(key, 'a'), { span });
  await cluster.execute(follower, put(key, 'b'), { span });
  await cluster.execute(follower, put(key, 'c'));
  expect(paths()).toEqual(['request > raft commit', 'request > forward Write > serve Write > raft commit']);
});

test('ends the trace at the sender if the receiver does not trace', { tags: 'slow' }, async () => {
  const { cluster, key, span, leader, follower, paths } = await tracedCluster({ nodesTrace: false });
  await cluster.execute(follower, put(key, 'traced'), { span });
  expect(await cluster.value(leader, key)).toBe('traced');
  expect(paths()).toEqual(['request > forward Write']);
});

test('traces a batch through its bundle', { tags: 'slow' }, async () => {
  const { cluster, key, span, follower, paths } = await tracedCluster();
  const within = { timeoutMs: 8_000, noForward: false, requestId: 'test', span };
  await cluster.settle(cluster.node(follower).kv.batch([put(key, 'a'), get(key)], within));
  expect(paths()).toEqual(['request > forward Write > serve Write > raft commit']);
});

test('traces the steps of a migration', { tags: 'slow' }, async () => {
  const { cluster, key, paths } = await tracedCluster();
  await startMove(cluster, key, 2);
  await cluster.untilPlanEnds();
  const steps = ['copy', 'cutover', 'publish', 'purge'].map((step) => `migration batch > migration ${step}`);
  expect([...new Set(paths())]).toEqual(['request', ...steps]);
});

test('the client coalesces sampled calls only within a span, and keeps the span for retries', { tags: 'slow' }, () => {
  traceApplication();
  const traceId = 'a'.repeat(32);
  const within = <T>(digit: string, traceFlags: number, run: () => T): T =>
    context.with(trace.setSpanContext(context.active(), { traceId, spanId: digit.repeat(16), traceFlags }), run);
  const header = (digit: string, traceFlags: number) => `00-${traceId}-${digit.repeat(16)}-0${traceFlags}`;
  return simulate(async ({ client, tap }) => {
    const sent = () => tap.sent.splice(0).map(({ headers }) => headers['traceparent']);
    let keys = 0;
    const putTwo = () => [client.put(`{t}${keys++}`, 'v'), client.put(`{t}${keys++}`, 'v')];
    const sampled = [within('1', 1, putTwo), within('2', 1, putTwo)];
    const unsampled = [within('3', 0, putTwo), within('4', 0, putTwo)];
    await Promise.all([...sampled, ...unsampled, putTwo()].flat());
    expect(sent()).toEqual([header('1', 1), header('2', 1), header('3', 0), undefined]);

    tap.interceptOnce(loseResponse);
    await within('5', 1, () => client.put('k', 'v'));
    expect(sent()).toEqual([header('5', 1), header('5', 1)]);
  });
});
