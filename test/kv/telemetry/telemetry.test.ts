import { expect, it, vi } from 'vitest';
import { gauge } from '../../../src/kv/telemetry/metrics/metric.ts';
import { startTelemetry } from '../../../src/kv/telemetry/telemetry.ts';
import { metricsText } from '../../support/scrape.ts';

it('identifies the service and node', async () => {
  const text = await metricsText(startTelemetry('n3', console));
  expect(text).toMatch(/^target_info.*service_name="quorate"/m);
  expect(text).toMatch(/^target_info.*service_instance_id="n3"/m);
});

it('collects once for concurrent scrapes', async () => {
  const telemetry = startTelemetry('n1', console);
  const read = vi.fn(() => 7);
  telemetry.register([gauge('counted', 'Counts reads', read)]);
  await Promise.all(Array.from({ length: 100 }, () => metricsText(telemetry)));
  expect(read).toHaveBeenCalledOnce();
});

it('logs a metric that cannot be read, and exports the others', async () => {
  const log = { warn: vi.fn() };
  const telemetry = startTelemetry('n1', log);
  const err = new Error('EMFILE');
  telemetry.register([gauge('broken', 'Fails', () => Promise.reject(err)), gauge('intact', 'Works', () => 7)]);
  expect(await metricsText(telemetry)).toContain('\nintact{node="n1"} 7\n');
  expect(log.warn.mock.calls).toEqual([[{ metric: 'broken', err }, 'cannot read a metric']]);
});

it('counts the metrics that are missing from a scrape', async () => {
  const telemetry = startTelemetry('n1', { warn() {} });
  telemetry.register([
    gauge('broken', 'Fails', () => Promise.reject(new Error())),
    gauge('absent', 'Has no value', () => null),
  ]);
  expect(await metricsText(telemetry)).toContain('\nquorate_metrics_unreadable{node="n1"} 1\n');
});

it.each([
  ['no metric can be read', () => Promise.reject(new Error('EMFILE'))],
  ['a label cannot be exported', () => [[{ label: 1n }, 1]]],
])('responds with 500 if %s', async (_, read) => {
  const telemetry = startTelemetry('n1', { warn() {} });
  telemetry.register([gauge('broken', 'Fails', read as never)]);
  const { promise, resolve: end } = Promise.withResolvers();
  const response = { statusCode: 200, setHeader() {}, end };
  telemetry.prometheus({} as never, response as never);
  expect([String(await promise), response.statusCode]).toEqual([expect.stringContaining('cannot collect'), 500]);
});
