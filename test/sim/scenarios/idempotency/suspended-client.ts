/**
 * Suspends or pauses a client between a write and its response, for longer than idempotency records live. Another
 * client overwrites the key. The first client must not retry its write when it resumes.
 */
import { type ClientClock, OutcomeUnknown, QuorateClient } from '../../../../src/kv/client/index.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { clientOf, complete, endpointsOf, REQUEST_TIMEOUT_MS } from '../helpers/client-requests.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import { HangingConnection, suspendAllHosts } from '../helpers/long-suspend.ts';
import type { Scenario } from '../scenario.ts';

/** Probability of a host suspend. Otherwise the process is paused and its monotonic clock advances. */
const SUSPEND_PROBABILITY = 0.8;

export const suspendedClient: Scenario = {
  randomLabel: 'sleeping client',
  probability: 0.05,
  async play(context, random) {
    const { fail, http, scheduler, until } = context;
    const map = healthyMap(context);
    if (map === null) return;
    const suspends = random.chance(SUSPEND_PROBABILITY);
    let missedMs = 0;
    const clock: ClientClock = {
      monotonicMs: () => scheduler.nowMs + (suspends ? 0 : missedMs),
      wallMs: () => scheduler.nowMs + missedMs,
      after: (delayMs, run) => scheduler.after(delayMs, run),
    };
    const connection = new HangingConnection(http);
    const options = { endpoints: endpointsOf(map), timeoutMs: 3 * REQUEST_TIMEOUT_MS, direct: false };
    const suspended = new QuorateClient({ ...options, send: connection.send, clock, random });
    const other = clientOf(context, map, random);
    const key = `asleep/${random.int(0, 999)}`;

    const first = suspended.put(key, 'first').catch((error: Error) => {
      if (!(error instanceof OutcomeUnknown)) fail(`a write with an unknown outcome failed with: ${error.message}`);
    });
    if (!(await until(() => connection.hasHung, RECOVERY_TIMEOUT_MS))) return fail(`the write of ${key} timed out`);
    missedMs = suspendAllHosts(context, random);
    await complete(context, 'a write after a long suspend', other.put(key, 'second'));
    connection.reset();
    const read = first.then(() => other.get(key));
    const found = await complete(context, 'a read after a long suspend', read);
    if (found !== undefined && `${found?.value}` !== 'second')
      fail(`${key} is "${found?.value}": a client suspended for ${missedMs} ms overwrote a later write`);
    suspended.close();
    other.close();
  },
};
