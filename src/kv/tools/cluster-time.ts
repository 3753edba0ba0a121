/** Reads a cluster's time and id. Tools compute expiry times from its clock, because the local clock may be wrong. */
import type { QuorateClient } from '../client/index.ts';

/** Resolves to the cluster's Unix time in milliseconds. */
export const readClusterTime = async (client: QuorateClient): Promise<number> =>
  Date.parse((await client.admin.request('GET /v1/time', {})).time);

/** Any response tells the client the cluster's id, and a request for the time is the cheapest. */
export async function readClusterId(client: QuorateClient): Promise<string> {
  await readClusterTime(client);
  return client.clusterId!;
}

/** Bounds on the cluster's Unix time minus the local monotonic time. They differ by the duration of the request. */
interface ClockOffset {
  readonly minMs: number;
  readonly maxMs: number;
  /** The time that the cluster reported. */
  readonly unixMs: number;
}

export async function readClockOffset(client: QuorateClient, monotonicMs: () => number): Promise<ClockOffset> {
  const sentMs = monotonicMs();
  const unixMs = await readClusterTime(client);
  return { minMs: unixMs - monotonicMs(), maxMs: unixMs - sentMs, unixMs };
}
