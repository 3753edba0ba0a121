/** Scrapes the metrics of a simulated node through the real exporter. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { nodeMetrics } from '../../src/kv/telemetry/metrics/node.ts';
import { startTelemetry, type Telemetry } from '../../src/kv/telemetry/telemetry.ts';
import type { SimCluster } from './sim-cluster.ts';

export const metricsText = (telemetry: Telemetry): Promise<string> =>
  new Promise((end) =>
    telemetry.prometheus({} as IncomingMessage, { setHeader() {}, end } as unknown as ServerResponse),
  ).then(String);

/**
 * Returns a function that scrapes the node's current process. Its result holds the values of `quorate_<metric>` by
 * their label values other than `node`, joined by spaces.
 */
export function scraperOf(cluster: SimCluster, id: string): (metric: string) => Promise<Record<string, number>> {
  const telemetry = startTelemetry(id, console);
  telemetry.register(nodeMetrics(id, cluster.node(id), cluster.machine(id).log!));
  return async (metric) => {
    const pattern = new RegExp(`^quorate_${metric}\\{node="${id}"(.*)\\} (\\S+)$`, 'gm');
    const lines = [...(await metricsText(telemetry)).matchAll(pattern)];
    const valuesOf = (labels = '') => labels.replace(/,\w+="(.*?)"/g, ' $1').trim();
    return Object.fromEntries(lines.map(([, labels, value]) => [valuesOf(labels), Number(value)]));
  };
}
