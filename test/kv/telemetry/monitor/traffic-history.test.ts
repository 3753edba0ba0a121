import { expect, it } from 'vitest';
import { NO_TRAFFIC } from '../../../../src/kv/telemetry/monitor/traffic.ts';
import { TrafficHistory } from '../../../../src/kv/telemetry/monitor/traffic-history.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

it('stays bounded over time, and when the clock is set back', async () => {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const history = new TrafficHistory({ self: 'n1', clock, nowMs: () => clock.wallMs(), total: () => NO_TRAFFIC });
  history.start();
  for (let round = 0; round < 2; round++) {
    await scheduler.runFor(601_000);
    expect(history.local(0)).toHaveLength(152);
    clock.jumpWall(-3_600_000);
  }
});
