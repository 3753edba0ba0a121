/** Whether a plan's slots are served by their new owners, and whether the space of the old copies is free. */
import type { PlanView } from '../../client/index.ts';
import { plural } from '../lib/format.ts';

export function Cleanup({ plan: { serving, cleanup } }: { plan: PlanView }) {
  const active = cleanup?.replicas.filter(({ phase }) => phase !== 'retained') ?? [];
  const sentences = [
    serving && 'Serving from the new owners.',
    cleanup?.state === 'running' && `Reclaiming space on ${plural(active.length, 'replica')}.`,
    cleanup?.state === 'retained' && 'Retired shards are kept until their watch history expires.',
    cleanup?.state === 'done' && 'Space reclaimed.',
    cleanup?.unreachable.length && `${cleanup.unreachable.join(', ')} did not respond.`,
  ].filter(Boolean);
  return sentences.length === 0 ? null : <span>{sentences.join(' ')}</span>;
}
