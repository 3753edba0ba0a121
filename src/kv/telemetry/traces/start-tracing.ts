/** Decides from the standard `OTEL_*` variables whether to export traces, and loads the SDK only in that case. */
import type { NodeLogger } from '../logger.ts';
import { variable } from './otel-variables.ts';
import type { Tracing } from './otlp-export.ts';

const otlpVariable = (name: string) => variable(`EXPORTER_OTLP_TRACES_${name}`) ?? variable(`EXPORTER_OTLP_${name}`);

/** Returns undefined if tracing is off. Unsupported values only cause a warning, since platforms inject them. */
export async function startTracing(nodeId: string, log: NodeLogger): Promise<Tracing | undefined> {
  const exporter = variable('TRACES_EXPORTER') ?? (otlpVariable('ENDPOINT') === undefined ? 'none' : 'otlp');
  if (exporter === 'none' || variable('SDK_DISABLED') === 'true') return undefined;
  const protocol = otlpVariable('PROTOCOL') ?? 'http/protobuf';
  if (exporter !== 'otlp' || (protocol !== 'http/protobuf' && protocol !== 'http/json')) {
    log.warn({ exporter, protocol }, 'tracing is off: use the otlp exporter with http/protobuf or http/json');
    return undefined;
  }
  const { exportTraces } = await import('./otlp-export.ts');
  return exportTraces(nodeId, protocol, log);
}
