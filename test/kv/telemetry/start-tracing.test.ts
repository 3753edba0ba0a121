/** The `OTEL_*` variables. */
import { pino } from 'pino';
import { afterEach, expect, test, vi } from 'vitest';
import { startTracing } from '../../../src/kv/telemetry/traces/start-tracing.ts';
import { startCollector } from '../../support/otlp-collector.ts';

afterEach(() => vi.unstubAllEnvs());

async function start(variables: Record<string, string | undefined>) {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(`OTEL_${name}`, value);
  const warnings: string[] = [];
  const log = pino({ level: 'warn' }, { write: (line) => warnings.push(JSON.parse(line).msg) });
  return { tracing: await startTracing('n1', log), warnings };
}

test.each([
  [{ EXPORTER_OTLP_ENDPOINT: '' }, 0],
  [{ SDK_DISABLED: 'TRUE' }, 0],
  [{ TRACES_EXPORTER: 'none' }, 0],
  [{ TRACES_EXPORTER: 'zipkin' }, 1],
  [{ EXPORTER_OTLP_PROTOCOL: 'grpc' }, 1],
])('is off with %j', async (variables, warningCount) => {
  const { tracing, warnings } = await start({ EXPORTER_OTLP_ENDPOINT: 'http://collector', ...variables });
  expect(tracing).toBeUndefined();
  expect(warnings).toHaveLength(warningCount);
});

test('exports protobuf by default, with the configured sampler and service name', async () => {
  const { url, received } = await startCollector();
  const variables = { EXPORTER_OTLP_ENDPOINT: url, TRACES_SAMPLER: 'parentbased_always_off', SERVICE_NAME: 'carts' };
  const { tracer, close } = (await start(variables)).tracing!;
  expect(tracer.start('root', {}, { traceparent: 'malformed' })).toBeUndefined();
  tracer.start('continued', {}, { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` })!.end();
  await close();
  expect(received).toEqual([{ type: 'application/x-protobuf', body: expect.stringMatching(/carts.*continued/s) }]);
});

test('reports a failed export and still closes', async () => {
  const { url } = await startCollector();
  const { tracing, warnings } = await start({ EXPORTER_OTLP_TRACES_ENDPOINT: `${url}/wrong` });
  tracing!.tracer.start('lost', {})!.end();
  await tracing!.close();
  expect(warnings).toContain('trace export failed; dropping spans');
});
