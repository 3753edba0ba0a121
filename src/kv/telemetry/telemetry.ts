/**
 * Exports a node's metrics through the OpenTelemetry SDK, as a `MetricProducer`. The SDK's own instruments would hash
 * the labels of every measurement, and keep reporting the series of removed shards and peers.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { ValueType } from '@opentelemetry/api';
import { hrTime } from '@opentelemetry/core';
import { PrometheusExporter, PrometheusSerializer } from '@opentelemetry/exporter-prometheus';
import { defaultResource, resourceFromAttributes } from '@opentelemetry/resources';
import {
  AggregationTemporality,
  type CollectionResult,
  type DataPoint,
  DataPointType,
  type Histogram,
  MeterProvider,
  type MetricData,
} from '@opentelemetry/sdk-metrics';
import { DURATION_BOUNDS_MS, type DurationHistogram } from '../../raft/index.ts';
import { systemClock } from '../client/system-ports.ts';
import { sharedRead } from '../cluster/rpc/shared-read.ts';
import type { NodeLogger } from './logger.ts';
import { gauge, type Metric, type Reading, type Series } from './metrics/metric.ts';

/** Concurrent scrapes share one collection, which takes many milliseconds on a node with many replicas. */
const SCRAPE_GAP_MS = 50;

export interface Telemetry {
  /** Serves `/metrics`. */
  readonly prometheus: (req: IncomingMessage, res: ServerResponse) => void;
  register(metrics: readonly Metric[]): void;
  close(): Promise<void>;
}

export function startTelemetry(node: string, log: Pick<NodeLogger, 'warn'>): Telemetry {
  const registered: Metric[] = [];
  const service = resourceFromAttributes({ 'service.name': 'quorate', 'service.instance.id': node });
  const resource = defaultResource().merge(service);
  // A failing node needs its remaining metrics most.
  const readOrSkip = (metric: Metric) =>
    read(metric, node).catch((err: unknown) => {
      log.warn({ metric: metric.name, err }, 'cannot read a metric');
      return [];
    });
  const collect = async (): Promise<CollectionResult> => {
    const metrics = (await Promise.all(registered.map(readOrSkip))).flat();
    const skipped = registered.length - metrics.length;
    if (skipped > 0 && metrics.length === 0) throw new Error('no metric could be read');
    // An alert on a metric that is missing would never fire.
    metrics.push(
      await read(
        gauge('quorate_metrics_unreadable', 'Metrics missing from this scrape', () => skipped),
        node,
      ),
    );
    return { resourceMetrics: { resource, scopeMetrics: [{ scope: { name: 'quorate' }, metrics }] }, errors: [] };
  };
  const exporter = new PrometheusExporter({
    preventServerStart: true,
    metricProducers: [{ collect }],
  });
  // The global provider can be set only once per process, which would break a second node in the same process.
  const provider = new MeterProvider({ resource, readers: [exporter] });
  const serializer = new PrometheusSerializer(undefined, false, undefined, false, true);
  const scrape = sharedRead(systemClock, SCRAPE_GAP_MS, async () => {
    try {
      const { resourceMetrics, errors } = await exporter.collect();
      if (errors.length > 0) throw errors[0];
      return { status: 200, body: Buffer.from(serializer.serialize(resourceMetrics)) };
    } catch (err) {
      log.warn({ err }, 'cannot collect the metrics');
      // With 200, Prometheus would count the scrape as a success, and no alert would fire.
      return {
        status: 500,
        body: Buffer.from(`cannot collect the metrics: ${err}\n`),
      };
    }
  });
  return {
    prometheus(_, res) {
      res.setHeader('Content-Type', 'text/plain; charset=utf-8');
      void scrape().then(({ status, body }) => {
        res.statusCode = status;
        res.end(body);
      });
    },
    register: (metrics) => void registered.push(...metrics),
    close: () => provider.shutdown(),
  };
}

async function read(metric: Metric, node: string): Promise<MetricData> {
  const common = {
    descriptor: { name: metric.name, description: metric.help, unit: '', valueType: ValueType.DOUBLE },
    aggregationTemporality: AggregationTemporality.CUMULATIVE,
  };
  if (metric.type === 'histogram') {
    const dataPoints = pointsOf(await metric.read(), node).map((point) => ({
      ...point,
      value: inSeconds(point.value),
    }));
    return { ...common, dataPoints, dataPointType: DataPointType.HISTOGRAM };
  }
  const dataPoints = pointsOf(await metric.read(), node);
  return metric.type === 'counter'
    ? { ...common, dataPoints, dataPointType: DataPointType.SUM, isMonotonic: true }
    : { ...common, dataPoints, dataPointType: DataPointType.GAUGE };
}

function pointsOf<Value>(reading: Reading<Value>, node: string): DataPoint<Value>[] {
  if (reading === null) return [];
  const series: Series<Value>[] = Array.isArray(reading) ? reading : [[{}, reading]];
  const times = { startTime: hrTime(0), endTime: hrTime() };
  return series.map(([labels, value]) => ({ ...times, attributes: { node, ...labels }, value }));
}

function inSeconds(durations: DurationHistogram): Histogram {
  const counts = durations.counts();
  return {
    buckets: { boundaries: DURATION_BOUNDS_MS.map((boundMs) => boundMs / 1_000), counts },
    count: counts.reduce((sum, count) => sum + count),
    sum: durations.sumMs / 1_000,
  };
}
