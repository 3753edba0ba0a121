import { expect, it } from 'vitest';
import { ResourceMeter } from '../../../../src/kv/telemetry/monitor/resource-meter.ts';
import { DurationHistogram } from '../../../../src/raft/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

it('reports the CPU use and the syncs of the last 10 s only', async () => {
  const scheduler = new SimScheduler();
  const [log, probe] = [new DurationHistogram(), new DurationHistogram()];
  let cpuMs = 0;
  const meter = new ResourceMeter(new SimClock(scheduler), {
    version: '1.2.3',
    cpuMs: () => cpuMs,
    busyMs: () => cpuMs / 2,
    memory: () => ({ used_bytes: 1, limit_bytes: 2, limit_source: 'host' }),
    syncDurations: [log, probe],
  });
  async function run(cores: number, syncs?: DurationHistogram, syncMs = 0) {
    for (let i = 0; i < 100; i++) {
      cpuMs += 100 * cores;
      syncs?.record(syncMs);
      await scheduler.runFor(100);
    }
    return meter.read();
  }
  expect(await run(1.5, log, 80)).toMatchObject({
    cpu: { cores: 1.5, event_loop: 0.75 },
    disk_sync: { mean_ms: 80, p99_ms: 99.5 },
  });
  expect(await run(0.1, probe, 2)).toMatchObject({ cpu: { cores: 0.1 }, disk_sync: { mean_ms: 2 } });
  expect(await run(0)).not.toHaveProperty('disk_sync');
});
