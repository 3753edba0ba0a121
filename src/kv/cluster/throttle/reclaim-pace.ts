/** Paces the compaction of an engine. */
import type { ThrottledJob } from '../../../raft/index.ts';
import type { Throttle } from './throttle.ts';

interface ReclaimPaceOptions {
  readonly throttle: Throttle;
  readonly shortOfSpace: () => boolean;
}

/** Does not wait while space is short, because a full disk would harm clients more than the work does. */
export function reclaimPace({ throttle, shortOfSpace }: ReclaimPaceOptions): ThrottledJob['pace'] {
  const job = throttle.start('reclaim');
  return async (work) => (shortOfSpace() ? throttle.charge('reclaim', work) : job.pace(work));
}
