/** Chooses the plan for an undo that names none. The server and the CLI share this rule. */
import type { PlanView } from './plans.ts';

/** A plan has a `reason` once it is cancelled or fails, even if it completes while it is stopping. */
export const wasStopped = ({ reason }: PlanView): boolean => reason !== undefined;

/**
 * Returns the latest plan, unless that is an undo. An undo that was stopped is finished, not reversed. An undo that
 * took several attempts is reversed from its first attempt, because the layouts between the attempts are accidental.
 * @param planOf returns null for an unknown plan
 */
export async function defaultUndo(latest: PlanView, planOf: (id: string) => Promise<PlanView | null>): Promise<string> {
  const { undoes } = latest;
  if (undoes === undefined) return latest.id;
  if (wasStopped(latest)) return undoes;
  for (let { id } = latest; ;) {
    const previous = await planOf(`p${Number(id.slice(1)) - 1}`);
    if (previous?.undoes !== undoes || !wasStopped(previous)) return id;
    id = previous.id;
  }
}
