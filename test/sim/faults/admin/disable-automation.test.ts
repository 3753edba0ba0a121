import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { Trace } from '../../common/trace.js';
import { DisableAutomation } from './disable-automation.js';

/** Records the requests sent to a stub whose responses succeed when `isOk`. */
function disableAutomation(isOk: (nowMs: number) => boolean) {
  const scheduler = new SimScheduler();
  const requests: string[] = [];
  const respond = async (what: string, request: object) => {
    requests.push(`${what} ${JSON.stringify(request)}`);
    return { ok: isOk(scheduler.nowMs) };
  };
  const admin = {
    setBalance: (request: object) => respond('balance', request),
    changeSettings: (request: object) => respond('settings', request),
  };
  const node = { id: 'n1', clock: { run: (what: () => void) => what() }, node: { admin } } as unknown as SimNode;
  const off = new DisableAutomation({
    scheduler,
    nodes: [node],
    random: new SimRandom(1),
    trace: new Trace(scheduler, false),
  });
  return { off, scheduler, requests };
}

describe('DisableAutomation', () => {
  it('repeats both requests until earlier ones must have arrived', async () => {
    const { off, scheduler, requests } = disableAutomation(() => true);
    off.begin();
    await scheduler.runFor(5_000);
    expect(off.finished).toBe(false);
    expect(new Set(requests)).toEqual(
      new Set(['balance {"auto":false}', 'settings {"rebuild_after":null,"auto_split_bytes":null}']),
    );
    await scheduler.runFor(2_000);
    expect(off.finished).toBe(true);
    expect(scheduler.idle).toBe(true);
  });

  it('keeps retrying until a request succeeds', async () => {
    const { off, scheduler } = disableAutomation((nowMs) => nowMs > 20_000);
    off.begin();
    await scheduler.runFor(20_000);
    expect(off.finished).toBe(false);
    await scheduler.runFor(1_000);
    expect(off.finished).toBe(true);
  });
});
