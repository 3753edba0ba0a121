/** A plan that has started: its progress, controls, moves and receipts. */
import { useState } from 'preact/hooks';
import { useAction } from '../lib/hooks.ts';
import { useSession } from '../lib/session.ts';
import { Segments } from '../ui/controls.tsx';
import { Badge } from '../ui/indicators.tsx';
import { Card } from '../ui/layout.tsx';
import { ErrorNotice } from '../ui/states.tsx';
import { hasCopyLimit, type PlanControlProps, PlanControls } from './plan-controls.tsx';
import { PlanProgress, PlanStarted } from './plan-progress.tsx';
import { Moves, Outcome, PlanWarnings, ReplicaChanges } from './plan-tables.tsx';
import { Receipts } from './receipts.tsx';
import { isActive } from './slot-layout.ts';
import { UndoCommand } from './undo.tsx';

const TABS = ['Moves', 'Target', 'Receipts'] as const;

/** `isChosen` is set if the user has selected the plan. */
export function PlanCard({ isChosen, ...props }: PlanControlProps & { isChosen: boolean }) {
  const { plan } = props;
  const { admin } = useSession();
  const action = useAction();
  const [tab, setTab] = useState<(typeof TABS)[number]>('Moves');
  return (
    <Card
      title={`Plan ${plan.id}`}
      reveal={isChosen}
      subtitle={<PlanStarted plan={plan} />}
      actions={
        <>
          <span role="status">
            <Badge state={plan.state} />
          </span>
          {admin && <PlanControls {...props} action={action} />}
        </>
      }
    >
      <ErrorNotice error={action.error} />
      <PlanWarnings plan={plan} />
      <PlanProgress plan={plan} />
      {admin && hasCopyLimit(plan) && (
        <small>
          <b>Go fast</b> also lifts the copy limit.
        </small>
      )}
      {admin && !isActive(plan) && <UndoCommand plan={plan} />}
      <Segments label="Details" options={TABS} value={tab} onChange={setTab} />
      {tab === 'Moves' && (
        <>
          <Moves plan={plan} />
          <ReplicaChanges plan={plan} />
        </>
      )}
      {tab === 'Target' && (
        <>
          {(plan.state === 'cancelled' || plan.state === 'failed') && plan.moves.length > 0 && (
            <p class="muted">The plan did not reach its target. This is where it left the slots.</p>
          )}
          <Outcome plan={plan} />
        </>
      )}
      {tab === 'Receipts' && <Receipts plan={plan.id} />}
    </Card>
  );
}
