/** A plan that has started: its progress, controls, moves and receipts. */
import { useState } from 'preact/hooks';
import { useAction } from '../lib/hooks.js';
import { useSession } from '../lib/session.js';
import { Segments } from '../ui/controls.js';
import { Badge } from '../ui/indicators.js';
import { Card } from '../ui/layout.js';
import { ErrorNotice } from '../ui/states.js';
import { hasCopyLimit, type PlanControlProps, PlanControls } from './plan-controls.js';
import { PlanProgress, PlanStarted } from './plan-progress.js';
import { Moves, Outcome, PlanWarnings, ReplicaChanges } from './plan-tables.js';
import { Receipts } from './receipts.js';
import { isActive } from './slot-layout.js';
import { UndoCommand } from './undo.js';

const TABS = ['Moves', 'Target', 'Receipts'] as const;

export function PlanCard(props: PlanControlProps) {
  const { plan } = props;
  const { admin } = useSession();
  const action = useAction();
  const [tab, setTab] = useState<(typeof TABS)[number]>('Moves');
  return (
    <Card
      title={`Plan ${plan.id}`}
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
          {(plan.state === 'cancelled' || plan.state === 'failed') && (
            <p class="muted">The plan did not reach its target. This is where it left the slots.</p>
          )}
          <Outcome plan={plan} />
        </>
      )}
      {tab === 'Receipts' && <Receipts plan={plan.id} />}
    </Card>
  );
}
