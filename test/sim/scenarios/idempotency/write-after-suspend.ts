/**
 * Sends a write after a long suspend of all hosts, before the leader has fresh clock samples. The response is lost,
 * timestamps jump past the lifetime of an idempotency record, and the client retries. The write must take effect once.
 */
import { QuorateClient } from '../../../../src/kv/client/index.ts';
import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { SimClock } from '../../../support/clock.ts';
import { requestedMethod } from '../../../support/transport/rpc-frames.ts';
import { complete, endpointsOf, REQUEST_TIMEOUT_MS } from '../helpers/client-requests.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import { HangingConnection, suspendAllHosts } from '../helpers/long-suspend.ts';
import type { Scenario } from '../scenario.ts';

/** How long node heartbeats, which carry the clock samples, are delayed. */
const HEARTBEAT_DELAY_MS = [300, 1_000] as const;
/** Longer than the 1 s node heartbeat interval. */
const HEARTBEAT_MS = 1_100;

export const writeAfterSuspend: Scenario = {
  randomLabel: 'write upon waking',
  probability: 0.05,
  async play(context, random) {
    const { fail, http, network, scheduler } = context;
    const map = healthyMap(context);
    if (map === null) return;
    const delayMs = random.between(...HEARTBEAT_DELAY_MS);
    const knownMs = scheduler.nowMs + delayMs + HEARTBEAT_MS;
    network.delayRpc((frame) => requestedMethod(frame) === Method.Hello, delayMs);
    suspendAllHosts(context, random);

    const connection = new HangingConnection(http);
    const ports = { send: connection.send, clock: new SimClock(scheduler), random };
    const client = new QuorateClient({
      ...ports,
      endpoints: endpointsOf(map),
      timeoutMs: REQUEST_TIMEOUT_MS,
      direct: false,
    });
    const key = `waking/${random.int(0, 999)}`;
    scheduler.at(knownMs, function reset() {
      if (connection.hasHung) connection.reset();
      else scheduler.after(HEARTBEAT_MS, reset);
    });
    const stored = await complete(context, 'a write after a long suspend', client.put(key, 'once'));
    client.close();
    if (stored !== undefined && stored.version !== 1)
      fail(`${key} has version ${stored.version} after one retried write`);
  },
};
