/** Keeps each replica's counts in step with the quotas. Followers count too, so that a new leader needs no scan. */
import type { ThrottledJob } from '../../../raft/index.ts';
import type { Components } from '../components.ts';
import type { MaintenanceTask } from './shard-maintenance.ts';

export const quotaTask = ({ maps, clock, throttle }: Components<'maps' | 'clock' | 'throttle'>): MaintenanceTask => ({
  runsOnFollowers: true,
  isDue: ({ machine }) => !machine.quotaCounts.isCurrent(maps.quotas),
  async run({ machine }) {
    let job: ThrottledJob | undefined;
    for (;;) {
      machine.quotaCounts.track(maps.quotas, clock.wallMs());
      if (machine.quotaCounts.isCurrent(maps.quotas)) return;
      job ??= throttle.start('quota');
      const work = await machine.scanForQuotas(job.step);
      if (work !== null) await job.pace(work);
    }
  },
});
