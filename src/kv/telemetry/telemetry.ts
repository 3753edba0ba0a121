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
import { gauge, type Metric, type Reading, type Series, WORKER_UP } from './metrics/metric.ts';

/** Concurrent scrapes share one collection, which takes many milliseconds on a node with many replicas. */
const SCRAPE_GAP_MS = 50;

/** The series of one process. They can be sent to another. */
export type MetricReadings = readonly MetricData[];

/** For a node with several workers. */
interface WorkerScrape {
  readonly worker: number;
  /** Returns the result of `readOwn` in each worker, including this one. It is null if the worker has not responded. */
  gather(): Promise<readonly (readonly [worker: number, readings: MetricReadings | null])[]>;
}

type Labels = Readonly<Record<string, string>>;

export interface Telemetry {
  /** Serves `/metrics`. */
  readonly prometheus: (req: IncomingMessage, res: ServerResponse) => void;
  register(metrics: readonly Metric[]): void;
  /** Reads this worker's series, without those that are reported once per node. Null if none can be read. */
  readOwn(): Promise<MetricReadings | null>;
  close(): Promise<void>;
}

export function startTelemetry(node: string, log: Pick<NodeLogger, 'warn'>, workers?: WorkerScrape): Telemetry {
  const registered: Metric[] = [];
  const service = resourceFromAttributes({ 'service.name': 'quorate', 'service.instance.id': node });
  const resource = defaultResource().merge(service);
  const readAll = async (selected: readonly Metric[], labels: Labels): Promise<MetricData[]> => {
    // A failing node needs its remaining metrics most.
    const readOrSkip = (metric: Metric) =>
      read(metric, labels).catch((err: unknown) => {
        log.warn({ metric: metric.name, err }, 'cannot read a metric');
        return [];
      });
    const metrics = (await Promise.all(selected.map(readOrSkip))).flat();
    const skipped = selected.length - metrics.length;
    if (skipped > 0 && metrics.length === 0) throw new Error('no metric could be read');
    // An alert on a metric that is missing would never fire.
    const unreadable = gauge('quorate_metrics_unreadable', 'Metrics missing from this scrape', () => skipped);
    return [...metrics, await read(unreadable, labels)];
  };
  const labelsOf = (worker: number): Labels => ({ node, worker: String(worker) });
  const readWorkers = async ({ gather }: WorkerScrape): Promise<MetricData[]> => {
    const down = gauge(WORKER_UP, '', () => 0);
    const gathered = (await gather()).toSorted(([, a], [, b]) => Number(a === null) - Number(b === null));
    const parts = await Promise.all([
      readAll(
        registered.filter(({ isPerNode }) => isPerNode),
        { node },
      ),
      ...gathered.map(async ([worker, readings]) => readings ?? [await read(down, labelsOf(worker))]),
    ]);
    return merge(parts.flat());
  };
  const collect = async (): Promise<CollectionResult> => {
    const metrics = await (workers === undefined ? readAll(registered, { node }) : readWorkers(workers));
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
    readOwn: () =>
      readAll(
        registered.filter(({ isPerNode }) => !isPerNode),
        labelsOf(workers!.worker),
      ).catch(() => null),
    close: () => provider.shutdown(),
  };
}

/** Joins the series of each metric, whose name and help may occur only once in a scrape. The first one gives the help. */
function merge(metrics: readonly MetricData[]): MetricData[] {
  return [...Map.groupBy(metrics, ({ descriptor }) => descriptor.name).values()].map(
    (parts) => ({ ...parts[0]!, dataPoints: parts.flatMap<unknown>(({ dataPoints }) => dataPoints) }) as MetricData,
  );
}

async function read(metric: Metric, own: Labels): Promise<MetricData> {
  const common = {
    descriptor: { name: metric.name, description: metric.help, unit: '', valueType: ValueType.DOUBLE },
    aggregationTemporality: AggregationTemporality.CUMULATIVE,
  };
  if (metric.type === 'histogram') {
    const dataPoints = pointsOf(await metric.read(), own).map((point) => ({
      ...point,
      value: inSeconds(point.value),
    }));
    return { ...common, dataPoints, dataPointType: DataPointType.HISTOGRAM };
  }
  const dataPoints = pointsOf(await metric.read(), own);
  return metric.type === 'counter'
    ? { ...common, dataPoints, dataPointType: DataPointType.SUM, isMonotonic: true }
    : { ...common, dataPoints, dataPointType: DataPointType.GAUGE };
}

function pointsOf<Value>(reading: Reading<Value>, own: Labels): DataPoint<Value>[] {
  if (reading === null) return [];
  const series: Series<Value>[] = Array.isArray(reading) ? reading : [[{}, reading]];
  const times = { startTime: hrTime(0), endTime: hrTime() };
  return series.map(([labels, value]) => ({ ...times, attributes: { ...own, ...labels }, value }));
}

function inSeconds(durations: DurationHistogram): Histogram {
  const counts = durations.counts();
  return {
    buckets: { boundaries: DURATION_BOUNDS_MS.map((boundMs) => boundMs / 1_000), counts },
    count: counts.reduce((sum, count) => sum + count),
    sum: durations.sumMs / 1_000,
  };
}
