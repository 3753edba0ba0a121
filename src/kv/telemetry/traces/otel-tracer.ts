/** Implements the tracing port with the OpenTelemetry API. */
import * as otel from '@opentelemetry/api';
import { W3CTraceContextPropagator } from '@opentelemetry/core';
import type { Span, SpanAttributes, TraceHeaders, Tracer } from '../../api/telemetry/tracing.ts';

const propagator = new W3CTraceContextPropagator();

const outcomeOf = (result: unknown): string | undefined =>
  result instanceof Object && 'kind' in result ? String(result.kind) : undefined;

class OtelSpan implements Span {
  readonly #tracer: otel.Tracer;
  readonly #span: otel.Span;

  constructor(tracer: otel.Tracer, span: otel.Span) {
    this.#tracer = tracer;
    this.#span = span;
  }

  get traceId(): string {
    return this.#span.spanContext().traceId;
  }

  get #context(): otel.Context {
    return otel.trace.setSpan(otel.ROOT_CONTEXT, this.#span);
  }

  headers(): TraceHeaders {
    const headers = {};
    propagator.inject(this.#context, headers, otel.defaultTextMapSetter);
    return headers;
  }

  child(name: string, attributes: SpanAttributes = {}, kind?: 'client'): Span {
    const options = { attributes, kind: kind === 'client' ? otel.SpanKind.CLIENT : otel.SpanKind.INTERNAL };
    return new OtelSpan(this.#tracer, this.#tracer.startSpan(name, options, this.#context));
  }

  rename(name: string): void {
    this.#span.updateName(name);
  }

  end(attributes: SpanAttributes = {}): void {
    if (attributes['error.type'] !== undefined) this.#span.setStatus({ code: otel.SpanStatusCode.ERROR });
    this.#span.setAttributes(attributes).end();
  }

  endWith(work: Promise<unknown>): void {
    work.then(
      (result) => this.end({ 'quorate.outcome': outcomeOf(result) }),
      // The message is left out, because it may quote a key.
      (error: unknown) => this.end({ 'error.type': error instanceof Error ? error.name : '_OTHER' }),
    );
  }
}

export function createOtelTracer(provider: otel.TracerProvider): Tracer {
  const tracer = provider.getTracer('quorate');
  return {
    start(name, attributes, request) {
      const parent = propagator.extract(otel.ROOT_CONTEXT, request, otel.defaultTextMapGetter);
      const kind = request === undefined ? otel.SpanKind.INTERNAL : otel.SpanKind.SERVER;
      const span = tracer.startSpan(name, { attributes, kind }, parent);
      return span.isRecording() ? new OtelSpan(tracer, span) : undefined;
    },
  };
}
