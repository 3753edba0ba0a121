/**
 * Turns `OTEL_*` variables into options of the trace SDK, which reads none itself. The library that does,
 * `@opentelemetry/sdk-node`, registers its provider globally and depends on every exporter, including those for gRPC.
 */
import {
  AlwaysOffSampler,
  AlwaysOnSampler,
  type BatchSpanProcessorOptions,
  ParentBasedSampler,
  type Sampler,
  type SpanLimits,
  TraceIdRatioBasedSampler,
} from '@opentelemetry/sdk-trace';
import type { NodeLogger } from '../logger.ts';
import { numberVariable, variable, warnInvalid } from './otel-variables.ts';

const PARENT_BASED = 'parentbased_';

export function readSampler(log: NodeLogger): Sampler {
  const name = variable('TRACES_SAMPLER') ?? `${PARENT_BASED}always_on`;
  const wrap = (root: Sampler): Sampler => (name.startsWith(PARENT_BASED) ? new ParentBasedSampler({ root }) : root);
  switch (name.replace(PARENT_BASED, '')) {
    case 'always_on':
      return wrap(new AlwaysOnSampler());
    case 'always_off':
      return wrap(new AlwaysOffSampler());
    case 'traceidratio':
      return wrap(new TraceIdRatioBasedSampler(numberVariable('TRACES_SAMPLER_ARG', log, 0, 1) ?? 1));
    default:
      warnInvalid('TRACES_SAMPLER', log);
      return new ParentBasedSampler({ root: new AlwaysOnSampler() });
  }
}

/** Our spans have no events or links, so the limits on those are not read. */
export function readSpanLimits(log: NodeLogger): SpanLimits {
  const limit = (name: string): number | undefined => numberVariable(`SPAN_${name}`, log) ?? numberVariable(name, log);
  return {
    attributeCountLimit: limit('ATTRIBUTE_COUNT_LIMIT'),
    attributeValueLengthLimit: limit('ATTRIBUTE_VALUE_LENGTH_LIMIT'),
  } as SpanLimits;
}

export function readBatching(log: NodeLogger): Omit<BatchSpanProcessorOptions, 'exporter'> {
  return {
    scheduledDelayMillis: numberVariable('BSP_SCHEDULE_DELAY', log),
    exportTimeoutMillis: numberVariable('BSP_EXPORT_TIMEOUT', log),
    maxQueueSize: numberVariable('BSP_MAX_QUEUE_SIZE', log, 1),
    maxExportBatchSize: numberVariable('BSP_MAX_EXPORT_BATCH_SIZE', log, 1),
  } as BatchSpanProcessorOptions;
}
