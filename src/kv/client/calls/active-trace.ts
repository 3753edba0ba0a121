/** Reads the application's active OpenTelemetry span, so that the nodes continue its trace. */
import { context, isSpanContextValid, TraceFlags, trace } from '@opentelemetry/api';

export interface ActiveTrace {
  readonly isSampled: boolean;
  readonly headers: { readonly traceparent: string; readonly tracestate?: string };
}

/** Builds W3C trace headers itself, because the application's propagator may use another format or add baggage. */
export function activeTrace(): ActiveTrace | undefined {
  const span = trace.getSpanContext(context.active());
  if (span === undefined || !isSpanContextValid(span)) return undefined;
  const isSampled = (span.traceFlags & TraceFlags.SAMPLED) !== 0;
  const traceparent = `00-${span.traceId}-${span.spanId}-${isSampled ? '01' : '00'}`;
  const tracestate = span.traceState?.serialize();
  return { isSampled, headers: tracestate ? { traceparent, tracestate } : { traceparent } };
}
