/**
 * Suspends or pauses a client between a write and its response, for longer than idempotency records live. Another
 * client overwrites the key. The first client must not retry its write when it resumes.
 */
import { type ClientClock, OutcomeUnknown, QuorateClient } from '../../../../src/kv/client/index.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { clientOf, done, endpointsOf, PATIENCE_MS } from '../helpers/client-requests.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import { HangingLine, sleepLong } from '../helpers/long-suspend.js';
import type { Epilogue } from '../scenario.js';

/** Probability of a host suspend. Otherwise the process is paused and its monotonic clock advances. */
const SLEEPS = 0.8;

export const sleepingClient: Epilogue = {
  name: 'sleeping client',
  likelihood: 0.05,
  async play(stage, random) {
    const { fail, http, scheduler, until } = stage;
    const map = unharmedMap(stage);
    if (map === null) return;
    const sleeps = random.chance(SLEEPS);
    let missedMs = 0;
    const clock: ClientClock = {
      monotonicMs: () => scheduler.nowMs + (sleeps ? 0 : missedMs),
      wallMs: () => scheduler.nowMs + missedMs,
      after: (delayMs, run) => scheduler.after(delayMs, run),
    };
    const line = new HangingLine(http);
    const options = { endpoints: endpointsOf(map), timeoutMs: 3 * PATIENCE_MS, direct: false };
    const sleeper = new QuorateClient({ ...options, send: line.send, clock, random });
    const other = clientOf(stage, map, random);
    const key = `asleep/${random.int(0, 999)}`;

    const first = sleeper.put(key, 'first').catch((error: Error) => {
      if (!(error instanceof OutcomeUnknown)) fail(`a write with an unknown outcome failed with: ${error.message}`);
    });
    if (!(await until(() => line.hasHung, CALM_LIMIT_MS))) return fail(`the write of ${key} timed out`);
    missedMs = sleepLong(stage, random);
    await done(stage, 'a write after a long suspend', other.put(key, 'second'));
    line.breakOff();
    const read = first.then(() => other.get(key));
    const found = await done(stage, 'a read after a long suspend', read);
    if (found !== undefined && `${found?.value}` !== 'second')
      fail(`${key} is "${found?.value}": a client suspended for ${missedMs} ms overwrote a later write`);
    sleeper.close();
    other.close();
  },
};
