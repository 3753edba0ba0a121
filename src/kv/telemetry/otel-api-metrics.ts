/**
 * Records HTTP request metrics with OpenTelemetry.
 *
 *   quorate_http_requests{operation,status}           counter, exact
 *   quorate_http_request_duration{operation}  (ms)    histogram, sampled for single-key operations
 *
 * The SDK hashes the attributes on every call, which is too slow for the request path. Requests are therefore counted
 * in plain numbers that are read at collection time. Histograms have no such form, hence the sampling.
 */
import type { Attributes, Meter } from '@opentelemetry/api';
import type { ApiMetrics, ApiOperation } from '../api/request-observers.js';

const SAMPLE_EVERY = 8;
const SAMPLED: ReadonlySet<ApiOperation> = new Set(['get', 'head', 'put', 'update', 'delete']);

interface Counter {
  readonly attributes: Attributes;
  count: number;
}

export function createOtelApiMetrics(meter: Meter): ApiMetrics {
  const byOperation = new Map<ApiOperation, Map<number, Counter>>();
  const durationAttributes = new Map<ApiOperation, Attributes>();
  const durations = meter.createHistogram('quorate_http_request_duration', {
    description: 'Time from parsed request to response; single-key operations are sampled 1 in 8',
    unit: 'ms',
    advice: { explicitBucketBoundaries: [0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 8_000] },
  });
  const requests = meter.createObservableCounter('quorate_http_requests', { description: 'HTTP requests completed' });
  requests.addCallback((result) => {
    for (const byStatus of byOperation.values()) {
      for (const { count, attributes } of byStatus.values()) result.observe(count, attributes);
    }
  });
  let sequence = 0;
  return {
    recordRequest(operation, status, durationMs) {
      counterFor(byOperation, operation, status).count += 1;
      sequence = (sequence + 1) % SAMPLE_EVERY;
      if (sequence !== 0 && SAMPLED.has(operation)) return;
      let attributes = durationAttributes.get(operation);
      if (attributes === undefined) {
        attributes = { operation };
        durationAttributes.set(operation, attributes);
      }
      durations.record(durationMs, attributes);
    },
  };
}

function counterFor(
  byOperation: Map<ApiOperation, Map<number, Counter>>,
  operation: ApiOperation,
  status: number,
): Counter {
  let byStatus = byOperation.get(operation);
  if (byStatus === undefined) {
    byStatus = new Map();
    byOperation.set(operation, byStatus);
  }
  let counter = byStatus.get(status);
  if (counter === undefined) {
    counter = { attributes: { operation, status: String(status) }, count: 0 };
    byStatus.set(status, counter);
  }
  return counter;
}
