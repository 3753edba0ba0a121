/** The metrics of the consumers of logs. */
import { isUtf8 } from 'node:buffer';
import { slotOfKey } from '../../../shardctrl/index.ts';
import { systemClock } from '../../client/system-ports.ts';
import { ConsumerLags } from '../monitor/consumer-lags.ts';
import { gauge, type Metric, type Series } from './metric.ts';
import type { MetricSources } from './sources.ts';

/** Percent-encodes what a label cannot hold or a terminal should not get, so that different names stay different. */
function labelOf(name: Buffer): string {
  const encoding = isUtf8(name) ? 'utf8' : 'latin1';
  const unsafe = encoding === 'utf8' ? /[%\p{Cc}\p{Cf}]/gu : /[^ -$&-~]/g;
  const encode = (found: string): string =>
    Buffer.from(found, encoding).toString('hex').toUpperCase().replace(/../g, '%$&');
  return name.toString(encoding).replace(unsafe, encode);
}

export function consumerMetrics({ auth, host }: MetricSources): Metric[] {
  const consumers = new ConsumerLags(host, systemClock);
  // The name of a log is a key, which the `monitor` role must not learn. A hash would let it test guesses.
  const logLabelOf = (log: Buffer): string => (auth.isEnabled ? `slot-${slotOfKey(log)}` : labelOf(log));
  return [
    gauge('quorate_log_consumer_lag', "Entries of a log after the consumer's stored position", async () => {
      const series = new Map<string, Series>();
      for (const { log, name, lag } of (await consumers.read()).flatMap(({ lags }) => lags)) {
        const labels = { log: logLabelOf(log), consumer: labelOf(name) };
        // Logs can share a slot, and a scrape must not have one series twice.
        const id = `${labels.log}\n${labels.consumer}`;
        series.set(id, [labels, Math.max(lag, series.get(id)?.[1] ?? 0)]);
      }
      return [...series.values()];
    }),
    gauge('quorate_log_consumers_omitted', 'Consumers whose lag is not reported because of a limit', async () =>
      (await consumers.read()).reduce((sum, { omitted }) => sum + omitted, 0),
    ),
  ];
}
