import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { Trace } from '../../common/trace.js';
import { SwitchOff } from './disable-automation.js';

/** Records the requests sent to a stub whose responses succeed when `isOk`. */
function switchOff(isOk: (nowMs: number) => boolean) {
  const scheduler = new SimScheduler();
  const said: string[] = [];
  const answer = async (what: string, request: object) => {
    said.push(`${what} ${JSON.stringify(request)}`);
    return { ok: isOk(scheduler.nowMs) };
  };
  const admin = {
    setBalance: (request: object) => answer('balance', request),
    changeSettings: (request: object) => answer('settings', request),
  };
  const node = { id: 'n1', clock: { run: (what: () => void) => what() }, node: { admin } } as unknown as SimNode;
  const off = new SwitchOff({
    scheduler,
    nodes: [node],
    random: new SimRandom(1),
    trace: new Trace(scheduler, false),
  });
  return { off, scheduler, said };
}

describe('DisableAutomation', () => {
  it('repeats both requests until earlier ones must have arrived', async () => {
    const { off, scheduler, said } = switchOff(() => true);
    off.begin();
    await scheduler.runFor(5_000);
    expect(off.over).toBe(false);
    expect(new Set(said)).toEqual(new Set(['balance {"auto":false}', 'settings {"rebuildAfter_ms":null}']));
    await scheduler.runFor(2_000);
    expect(off.over).toBe(true);
    expect(scheduler.idle).toBe(true);
  });

  it('keeps retrying until a request succeeds', async () => {
    const { off, scheduler } = switchOff((nowMs) => nowMs > 20_000);
    off.begin();
    await scheduler.runFor(20_000);
    expect(off.over).toBe(false);
    await scheduler.runFor(1_000);
    expect(off.over).toBe(true);
  });
});
