/** Charts of the cluster's throughput and latency. */

import { useState } from 'preact/hooks';
import { listText } from '../../api/text/list.ts';
import type { StatsView } from '../../client/index.ts';
import { durationText, rateText } from '../lib/format.ts';
import type { Query } from '../lib/query.ts';
import { useCluster } from '../lib/session.ts';
import { Chart, type Series } from '../ui/chart.tsx';
import { Segments } from '../ui/controls.tsx';
import { Card } from '../ui/layout.tsx';
import { Empty, Loaded } from '../ui/states.tsx';
import { currentRates, requestsOf, type Sample } from './rates.ts';

const THROUGHPUT: readonly Series<Sample>[] = [
  { label: 'Reads', color: '--reads', value: ({ key_reads_per_s }) => key_reads_per_s },
  { label: 'Writes', color: '--writes', value: ({ key_writes_per_s }) => key_writes_per_s },
  { label: 'Requests', color: '--requests', value: requestsOf },
  { label: 'Errors', color: '--error', value: ({ errors_per_s }) => errors_per_s },
];
const latencyAt = (percentile: 'p50_ms' | 'p95_ms' | 'p99_ms'): readonly Series<Sample>[] => [
  { label: 'Reads', color: '--reads', value: ({ reads }) => reads[percentile] },
  { label: 'Writes', color: '--writes', value: ({ writes }) => writes[percentile] },
  { label: 'Batches', color: '--batches', value: ({ batches }) => batches[percentile] },
];
const LATENCY = { p50: latencyAt('p50_ms'), p95: latencyAt('p95_ms'), p99: latencyAt('p99_ms') };

const PERIODS_MS = { '1 min': 60_000, '5 min': 300_000 };

const isIdle = (sample: Sample): boolean => THROUGHPUT.every(({ value }) => value(sample) === 0);

export function Traffic({ stats }: { stats: Query<StatsView> }) {
  const [percentile, setPercentile] = useState<keyof typeof LATENCY>('p99');
  const [period, setPeriod] = useState<keyof typeof PERIODS_MS>('1 min');
  const samples = stats.data?.samples.slice(-PERIODS_MS[period] / stats.data.interval_ms) ?? [];
  const missing = listText(stats.data?.missing_nodes ?? [], 3);
  const scope = missing ? `without ${missing}` : 'all nodes';
  const { cluster } = useCluster();
  const { reads, writes, requests, errors } = currentRates(cluster, stats.data);
  const current = { seconds: cluster.rate_window_s, values: [reads, writes, requests, errors] };
  const chart = (series: readonly Series<Sample>[], format: typeof rateText, summary?: typeof current) => (
    <Loaded query={stats} what="the statistics">
      {({ interval_ms }) =>
        samples.every(isIdle) ? (
          <Empty icon="load" title="No recent requests">
            The chart starts with the next read or write.
          </Empty>
        ) : (
          <Chart samples={samples} series={series} format={format} intervalMs={interval_ms} summary={summary} />
        )
      }
    </Loaded>
  );
  return (
    <div class="columns">
      <Card
        title="Throughput"
        subtitle={`Keys and requests per second, ${scope}`}
        actions={<Segments label="Period" options={['1 min', '5 min']} value={period} onChange={setPeriod} />}
      >
        {chart(THROUGHPUT, rateText, current)}
      </Card>
      <Card
        title="Latency"
        subtitle={`Time to respond, ${scope}`}
        actions={
          <Segments label="Percentile" options={['p50', 'p95', 'p99']} value={percentile} onChange={setPercentile} />
        }
      >
        {chart(LATENCY[percentile], durationText)}
      </Card>
    </div>
  );
}
