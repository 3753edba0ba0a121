/** A plan that has started: its progress, controls, moves and receipts. */
import { useState } from 'preact/hooks';
import type { PlanAction, PlanView } from '../../client/index.js';
import { useAction } from '../lib/hooks.js';
import { useSession } from '../lib/session.js';
import { Button, Segments } from '../ui/controls.js';
import { ConfirmButton } from '../ui/dialog.js';
import { Badge } from '../ui/indicators.js';
import { Card } from '../ui/layout.js';
import { ErrorNotice } from '../ui/states.js';
import { PlanProgress, PlanStarted } from './plan-progress.js';
import { Moves, Outcome, PlanWarnings, ReplicaChanges } from './plan-tables.js';
import { Receipts } from './receipts.js';
import { isActive } from './slot-layout.js';

const TABS = ['Moves', 'Target', 'Receipts'] as const;

export function PlanCard({ plan, onChanged }: { plan: PlanView; onChanged(): void }) {
  const { client, admin } = useSession();
  const { run, pending, error } = useAction();
  const [tab, setTab] = useState<(typeof TABS)[number]>('Moves');
  const act = (action: PlanAction) => client.admin.planAction(plan.id, action).then(onChanged);
  const paused = plan.state === 'paused';
  const controls = admin && isActive(plan) && (
    <>
      <Button aria-busy={pending} onClick={() => run(() => act(paused ? 'resume' : 'pause'))}>
        {paused ? 'Resume' : 'Pause'}
      </Button>
      <ConfirmButton
        variant="danger"
        label="Cancel"
        title={`Cancel plan ${plan.id}?`}
        action="Cancel plan"
        whenObsolete={`Plan ${plan.id} has ended.`}
        onConfirm={() => act('cancel')}
      >
        <p>Slots that have moved stay with their new owner, and the others are rolled back. No data is lost.</p>
      </ConfirmButton>
    </>
  );
  const speed = admin && (isActive(plan) || plan.cleanup?.state === 'running') && (
    <Button
      aria-busy={pending}
      onClick={() => run(() => client.admin.setPlanSpeed(plan.id, { fast: !plan.fast }).then(onChanged))}
    >
      {plan.fast ? 'Put clients first' : 'Go fast'}
    </Button>
  );
  return (
    <Card
      title={`Plan ${plan.id}`}
      subtitle={<PlanStarted plan={plan} />}
      actions={
        <>
          <span role="status">
            <Badge state={plan.state} />
          </span>
          {speed}
          {controls}
        </>
      }
    >
      <ErrorNotice error={error} />
      <PlanWarnings plan={plan} />
      <PlanProgress plan={plan} />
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
