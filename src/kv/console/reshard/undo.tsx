/** Previews the undo of a plan that has ended. */
import { useLayoutEffect, useRef } from 'preact/hooks';
import { wasStopped } from '../../api/admin/default-undo.ts';
import type { PlanView, QuorateClient } from '../../client/index.ts';
import { Button } from '../ui/controls.tsx';
import { Card } from '../ui/layout.tsx';
import { type PlanRequest, type PreviewProps, PreviewSummary } from './preview.tsx';

export const undoRequest = (client: QuorateClient, id: string): PlanRequest => ({
  question: `Undo plan ${id}?`,
  action: 'Undo plan',
  send: (options) => client.admin.undoPlan(id, options),
});

/** If the plan is an undo that stopped early, returns the plan that must be undone again to finish it. */
export const unfinishedUndo = (plan: PlanView): string | undefined => (wasStopped(plan) ? plan.undoes : undefined);

export function UndoCommand({ plan }: { plan: PlanView }) {
  const original = unfinishedUndo(plan);
  return (
    <small>
      <code>quorate reshard undo {original ?? plan.id}</code>{' '}
      {original ? 'finishes this undo.' : 'restores the layout from before this plan.'}
    </small>
  );
}

export function UndoPreview({ onDiscard, ...props }: PreviewProps & { onDiscard(): void }) {
  const id = props.preview.plan.undoes;
  const card = useRef<HTMLDivElement>(null);
  // The button that asked for the preview is further down the page.
  useLayoutEffect(() => card.current?.focus(), [props.preview]);
  return (
    <div ref={card} tabIndex={-1}>
      <Card
        title={`Undo of plan ${id}`}
        subtitle={`Restores the layout from before plan ${id}, which also reverses any later plans. Keys keep their values.`}
        actions={<Button onClick={onDiscard}>Discard</Button>}
      >
        <PreviewSummary {...props} />
      </Card>
    </div>
  );
}
