/**
 * A write is carried out, and before its client hears of it the client's machine sleeps, or its process stands still, for longer than answers
 * are remembered. Somebody else writes the key meanwhile. Whatever the client says when it goes on, that value stays (F50).
 */
import { type ClientClock, OutcomeUnknown, QuorateClient } from '../../../../src/kv/client/index.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { clientOf, done, endpointsOf, PATIENCE_MS } from '../helpers/client-requests.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import { HangingLine, sleepLong } from '../helpers/long-suspend.js';
import type { Epilogue } from '../scenario.js';

/** Else it is only its process that stands still, and the monotonic clock goes on. */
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
      if (!(error instanceof OutcomeUnknown)) fail(`a write that may have been carried out ends in: ${error.message}`);
    });
    if (!(await until(() => line.hasHung, CALM_LIMIT_MS))) return fail(`in a calm cluster ${key} is not written`);
    missedMs = sleepLong(stage, random);
    await done(stage, 'a write after a long sleep', other.put(key, 'second'));
    line.breakOff();
    const read = first.then(() => other.get(key));
    const found = await done(stage, 'a read after a long sleep', read);
    if (found !== undefined && `${found?.value}` !== 'second')
      fail(`${key} is "${found?.value}": a client that was away for ${missedMs} ms has undone a later write`);
    sleeper.close();
    other.close();
  },
};
