/** The `OTEL_*` variables. */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';
import { startTracing } from '../../../src/kv/telemetry/traces/start-tracing.ts';
import { credentialsOf, newAuthority } from '../../support/certificates.ts';
import { startCollector } from '../../support/otlp-collector.ts';

afterEach(() => vi.unstubAllEnvs());

async function start(variables: Record<string, string | undefined>) {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(`OTEL_${name}`, value);
  const warnings: string[] = [];
  const errors: string[] = [];
  const write = (line: string): void => {
    const { msg, err } = JSON.parse(line);
    warnings.push(msg);
    if (err) errors.push(err.message);
  };
  return { tracing: await startTracing('n1', pino({ level: 'warn' }, { write })), warnings, errors };
}

/** Exports to a new collector. `batches` returns the spans of each export. */
async function startJson(variables: Record<string, string | undefined>) {
  const { url, received } = await startCollector();
  const { tracing, warnings } = await start({
    EXPORTER_OTLP_ENDPOINT: url,
    EXPORTER_OTLP_PROTOCOL: 'http/json',
    ...variables,
  });
  const batches = (): object[][] => received.map(({ body }) => JSON.parse(body).resourceSpans[0].scopeSpans[0].spans);
  return { ...tracing!, received, batches, warnings };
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
  expect(received).toMatchObject([
    { headers: { 'content-type': 'application/x-protobuf' }, body: expect.stringMatching(/carts.*continued/s) },
  ]);
});

// The last column has the percentage of traces that are sampled: new ones, and those that a client did and did not sample.
test.each([
  [undefined, undefined, [100, 100, 0]],
  ['always_on', undefined, [100, 100, 100]],
  ['ALWAYS_OFF', undefined, [0, 0, 0]],
  ['parentbased_always_on', '0', [100, 100, 0]],
  ['parentbased_always_off', undefined, [0, 100, 0]],
  ['traceidratio', '0', [0, 0, 0]],
  ['traceidratio', '0.5', [50, 50, 50]],
  ['parentbased_traceidratio', '0.001', [0, 100, 0]],
  ['parentbased_traceidratio', undefined, [100, 100, 0]],
])('samples with %s and the argument %s', async (sampler, argument, percentages) => {
  const { tracer, warnings } = await startJson({ TRACES_SAMPLER: sampler, TRACES_SAMPLER_ARG: argument });
  const percentageOf = (flags: string | undefined): number => {
    const sampled = Array.from({ length: 2_000 }).filter(() => {
      const traceparent = flags && `00-${randomBytes(16).toString('hex')}-${'b'.repeat(16)}-${flags}`;
      return tracer.start('request', {}, traceparent ? { traceparent } : {});
    });
    return Math.round(sampled.length / 500) * 25;
  };
  expect([undefined, '01', '00'].map(percentageOf)).toEqual(percentages);
  expect(warnings).toEqual([]);
});

test.each([
  { TRACES_SAMPLER: 'xray' },
  { TRACES_SAMPLER: 'constructor' },
  { TRACES_SAMPLER: 'traceidratio', TRACES_SAMPLER_ARG: '0,1' },
  { TRACES_SAMPLER: 'traceidratio', TRACES_SAMPLER_ARG: '-1' },
  { TRACES_SAMPLER: 'traceidratio', TRACES_SAMPLER_ARG: '10' },
  { BSP_MAX_EXPORT_BATCH_SIZE: '0' },
  { BSP_MAX_QUEUE_SIZE: 'many' },
])('warns about %j, and uses the default', async (variables) => {
  const { tracer, close, batches, warnings } = await startJson(variables);
  tracer.start('request', {})!.end();
  await close();
  expect([batches(), warnings]).toMatchObject([[[{ name: 'request' }]], ['ignoring an invalid tracing variable']]);
});

test('exports after OTEL_BSP_SCHEDULE_DELAY', async () => {
  const { tracer, batches } = await startJson({ BSP_SCHEDULE_DELAY: '600000' });
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const startMs = vi.getMockedSystemTime()!.getTime();
  tracer.start('request', {})!.end();
  vi.advanceTimersToNextTimer();
  expect(vi.getMockedSystemTime()!.getTime() - startMs).toBe(600_000);
  await expect.poll(batches, { timeout: 10_000 }).toHaveLength(1);
});

test('exports in batches of the configured size, and drops what exceeds the queue', async () => {
  const { tracer, close, batches } = await startJson({ BSP_MAX_EXPORT_BATCH_SIZE: '2', BSP_MAX_QUEUE_SIZE: '4' });
  for (let i = 0; i < 20; i++) tracer.start('request', {})!.end();
  await close();
  // The first batch leaves the queue at once.
  expect(batches().map(({ length }) => length)).toEqual([2, 2, 2]);
});

test.each([
  { ATTRIBUTE_COUNT_LIMIT: '1', ATTRIBUTE_VALUE_LENGTH_LIMIT: '3' },
  {
    ATTRIBUTE_COUNT_LIMIT: '9',
    ATTRIBUTE_VALUE_LENGTH_LIMIT: '9',
    SPAN_ATTRIBUTE_COUNT_LIMIT: '1',
    SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT: '3',
  },
])('limits attributes with %j', async (variables) => {
  const { tracer, close, batches } = await startJson(variables);
  tracer.start('request', { first: 'abcdef', second: 'x' })!.end();
  await close();
  expect(batches()).toMatchObject([[{ attributes: [{ key: 'first', value: { stringValue: 'abc' } }] }]]);
});

test('exports with the configured resource, headers and compression', async () => {
  const { tracer, close, received } = await startJson({
    RESOURCE_ATTRIBUTES: 'region=eu%20west',
    EXPORTER_OTLP_HEADERS: 'x-tenant=shop,x-key=general',
    EXPORTER_OTLP_TRACES_HEADERS: 'x-key=Traces',
    EXPORTER_OTLP_COMPRESSION: 'gzip',
  });
  tracer.start('request', {})!.end();
  await close();
  expect(received).toMatchObject([{ headers: { 'x-tenant': 'shop', 'x-key': 'Traces', 'content-encoding': 'gzip' } }]);
  expect(JSON.parse(received[0]!.body).resourceSpans[0].resource.attributes).toEqual(
    expect.arrayContaining([
      { key: 'region', value: { stringValue: 'eu west' } },
      { key: 'service.name', value: { stringValue: 'quorate' } },
      { key: 'service.instance.id', value: { stringValue: 'n1' } },
    ]),
  );
});

test('exports with the configured CA and client certificate', async () => {
  const { ca, cert, key } = await credentialsOf(await newAuthority(), 'n1');
  const paths: (string | undefined)[] = [];
  const server = createHttpsServer({ ca, cert, key, requestCert: true }, (req, res) => {
    paths.push(req.url);
    res.end();
  }).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  using directory = mkdtempDisposableSync(join(tmpdir(), 'quorate-otlp-'));
  for (const [name, pem] of Object.entries({ CERTIFICATE: ca, CLIENT_CERTIFICATE: cert, CLIENT_KEY: key })) {
    writeFileSync(join(directory.path, name), pem);
    vi.stubEnv(`OTEL_EXPORTER_OTLP_${name}`, join(directory.path, name));
  }
  const { tracing } = await start({
    EXPORTER_OTLP_ENDPOINT: `https://127.0.0.1:${(server.address() as AddressInfo).port}`,
  });
  tracing!.tracer.start('request', {})!.end();
  await tracing!.close();
  expect(paths).toEqual(['/v1/traces']);
});

test.each(['BSP_EXPORT_TIMEOUT', 'EXPORTER_OTLP_TIMEOUT'])('gives up on a silent collector after %s', async (name) => {
  const server = createServer().listen(0, '127.0.0.1');
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const { tracing, errors } = await start({ EXPORTER_OTLP_ENDPOINT: endpoint, [name]: '20' });
  tracing!.tracer.start('request', {})!.end();
  await tracing!.close();
  // The timeout of `close` itself has another message.
  expect(errors.at(-1)).toMatch(/^(Timeout|Request timed out)$/);
});

test('reports a failed export and still closes', async () => {
  const { url } = await startCollector();
  const { tracing, warnings } = await start({ EXPORTER_OTLP_TRACES_ENDPOINT: `${url}/wrong` });
  tracing!.tracer.start('lost', {})!.end();
  await tracing!.close();
  expect(warnings).toContain('trace export failed; dropping spans');
});
