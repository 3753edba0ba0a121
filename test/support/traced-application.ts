/** Sets up OpenTelemetry globally, as an application does, until the test ends. */
import { context, propagation, type Tracer, trace } from '@opentelemetry/api';
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import { onTestFinished } from 'vitest';

export function traceApplication(): Tracer {
  new NodeTracerProvider().register();
  onTestFinished(() => {
    for (const api of [context, propagation, trace]) api.disable();
  });
  return trace.getTracer('application');
}
