/** Exports spans by OTLP. The exporter reads the `OTEL_EXPORTER_OTLP_*` variables itself. */
import { callWithTimeout, ExportResultCode } from '@opentelemetry/core';
import { OTLPTraceExporter as JsonExporter } from '@opentelemetry/exporter-trace-otlp-http';
import { OTLPTraceExporter as ProtobufExporter } from '@opentelemetry/exporter-trace-otlp-proto';
import { defaultResource, detectResources, envDetector, resourceFromAttributes } from '@opentelemetry/resources';
import { BatchSpanProcessor, type SpanExporter, TracerProvider } from '@opentelemetry/sdk-trace';
import type { Tracer } from '../../api/telemetry/tracing.ts';
import type { NodeLogger } from '../logger.ts';
import { createOtelTracer } from './otel-tracer.ts';
import { readBatching, readSampler, readSpanLimits } from './sdk-options.ts';

/** An unreachable collector delays a shutdown by at most this long. */
const FLUSH_TIMEOUT_MS = 2_000;
const EXPORTERS = { 'http/protobuf': ProtobufExporter, 'http/json': JsonExporter };

export interface Tracing {
  readonly tracer: Tracer;
  /** Exports the remaining spans. Never rejects. */
  close(): Promise<void>;
}

/** Logs the beginning and the end of an outage, which the SDK would keep silent. */
function loggingFailures(exporter: SpanExporter, log: NodeLogger): SpanExporter {
  let wasFailing = false;
  return {
    export: (spans, done) =>
      exporter.export(spans, (result) => {
        const isFailing = result.code === ExportResultCode.FAILED;
        if (isFailing && !wasFailing) log.warn({ err: result.error }, 'trace export failed; dropping spans');
        if (wasFailing && !isFailing) log.info({}, 'trace export resumed');
        wasFailing = isFailing;
        done(result);
      }),
    shutdown: () => exporter.shutdown(),
  };
}

export function exportTraces(nodeId: string, protocol: keyof typeof EXPORTERS, log: NodeLogger): Tracing {
  const exporter = loggingFailures(new EXPORTERS[protocol](), log);
  // Not registered globally: the process may hold other nodes, or an application with its own provider.
  const provider = new TracerProvider({
    resource: defaultResource()
      .merge(resourceFromAttributes({ 'service.name': 'quorate', 'service.instance.id': nodeId }))
      .merge(detectResources({ detectors: [envDetector] })),
    sampler: readSampler(log),
    spanLimits: readSpanLimits(log),
    spanProcessors: [new BatchSpanProcessor({ ...readBatching(log), exporter })],
  });
  log.info({ protocol }, 'exporting traces');
  return {
    tracer: createOtelTracer(provider),
    close: () =>
      callWithTimeout(provider.shutdown(), FLUSH_TIMEOUT_MS).catch((error: unknown) =>
        log.warn({ err: error }, 'the last spans were not exported'),
      ),
  };
}
