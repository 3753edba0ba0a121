/**
 * Sends a write after a long suspend of all hosts, before the leader has fresh clock samples. The response is lost,
 * timestamps jump past the lifetime of an idempotency record, and the client retries. The write must take effect once.
 */
import { QuorateClient } from '../../../../src/kv/client/index.js';
import { Method } from '../../../../src/kv/rpc/typed-rpc.js';
import { SimClock } from '../../../support/clock.js';
import { requestedMethod } from '../../../support/rpc-frames.js';
import { done, endpointsOf, PATIENCE_MS } from '../helpers/client-requests.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import { HangingLine, sleepLong } from '../helpers/long-suspend.js';
import type { Epilogue } from '../scenario.js';

/** How long node heartbeats, which carry the clock samples, are delayed. */
const UNASKED_MS = [300, 1_000] as const;
/** Longer than the 1 s node heartbeat interval. */
const GREETED_MS = 1_100;

export const writeUponWaking: Epilogue = {
  name: 'write upon waking',
  likelihood: 0.05,
  async play(stage, random) {
    const { fail, http, network, scheduler } = stage;
    const map = unharmedMap(stage);
    if (map === null) return;
    const unaskedMs = random.between(...UNASKED_MS);
    const knownMs = scheduler.nowMs + unaskedMs + GREETED_MS;
    network.delayRpc((frame) => requestedMethod(frame) === Method.Hello, unaskedMs);
    sleepLong(stage, random);

    const line = new HangingLine(http);
    const ports = { send: line.send, clock: new SimClock(scheduler), random };
    const client = new QuorateClient({ ...ports, endpoints: endpointsOf(map), timeoutMs: PATIENCE_MS, direct: false });
    const key = `waking/${random.int(0, 999)}`;
    scheduler.at(knownMs, function breakOff() {
      if (line.hasHung) line.breakOff();
      else scheduler.after(GREETED_MS, breakOff);
    });
    const stored = await done(stage, 'a write after a long suspend', client.put(key, 'once'));
    client.close();
    if (stored !== undefined && stored.version !== 1)
      fail(`${key} has version ${stored.version} after one retried write`);
  },
};
