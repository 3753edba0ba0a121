/** The buttons that change a plan's speed, and that pause, resume, cancel and undo it. */
import { useLayoutEffect, useRef } from 'preact/hooks';
import type { PlanAction, PlanSpeedOptions, PlanView } from '../../client/index.ts';
import type { useAction } from '../lib/hooks.ts';
import { useSession } from '../lib/session.ts';
import { Button } from '../ui/controls.tsx';
import { ConfirmButton } from '../ui/dialog.tsx';
import { isActive } from './slot-layout.ts';
import { unfinishedUndo } from './undo.tsx';

export interface PlanControlProps {
  plan: PlanView;
  onChanged(): void;
  /** Previews the undo of the given plan. Null while no plan can start. */
  onUndo: ((id: string) => Promise<void>) | null;
}

/** The limit does not apply to the cleanup. */
export const hasCopyLimit = (plan: PlanView): boolean => isActive(plan) && plan.max_rate_bytes !== undefined;

export function PlanControls(props: PlanControlProps & { action: ReturnType<typeof useAction> }) {
  const { plan, onChanged, onUndo, action } = props;
  const { client } = useSession();
  const does = (work: () => Promise<unknown>) => ({ 'aria-busy': action.pending, onClick: () => action.run(work) });
  const act = (name: PlanAction) => () => client.admin.planAction(plan.id, name).then(onChanged);
  const setSpeed = (speed: PlanSpeedOptions) => does(() => client.admin.setPlanSpeed(plan.id, speed).then(onChanged));
  const goFast = { label: 'Go fast', ...setSpeed({ fast: true, ...(hasCopyLimit(plan) && { maxRateBytes: null }) }) };
  const slowDown = { label: 'Put clients first', ...setSpeed({ fast: false }) };
  const paused = plan.state === 'paused';
  const original = unfinishedUndo(plan);
  return (
    <>
      {plan.fast && hasCopyLimit(plan) && <Toggle {...goFast} />}
      {(isActive(plan) || plan.cleanup?.state === 'running') && <Toggle {...(plan.fast ? slowDown : goFast)} />}
      {isActive(plan) && (
        <>
          <Toggle label={paused ? 'Resume' : 'Pause'} {...does(act(paused ? 'resume' : 'pause'))} />
          <ConfirmButton
            variant="danger"
            label="Cancel"
            title={`Cancel plan ${plan.id}?`}
            action="Cancel plan"
            whenObsolete={`Plan ${plan.id} has ended.`}
            onConfirm={act('cancel')}
          >
            <p>
              {plan.moves.length > 0 &&
                'Slots that have moved stay with their new owner, and the others are rolled back. '}
              {plan.replica_changes && 'Changes of replicas that have begun go on, and no others start. '}
              No data is lost. You can undo the plan afterwards.
            </p>
          </ConfirmButton>
        </>
      )}
      {onUndo && original && <Button {...does(() => onUndo(original))}>Finish undo</Button>}
      {onUndo && <Button {...does(() => onUndo(plan.id))}>Undo</Button>}
    </>
  );
}

/**
 * A button whose action follows the plan's state. Each label gets its own element: when someone else changes the state,
 * a key press or click that was meant for the old action must not trigger its opposite.
 */
function Toggle({ label, onClick, ...rest }: { label: string; 'aria-busy': boolean; onClick(): void }) {
  const button = useRef<HTMLButtonElement>(null);
  const wasPressed = useRef(false);
  useLayoutEffect(() => {
    if (wasPressed.current && document.activeElement === document.body) button.current?.focus();
    wasPressed.current = false;
  }, [label]);
  const press = () => {
    wasPressed.current = true;
    onClick();
  };
  return (
    <button key={label} ref={button} type="button" onClick={press} {...rest}>
      {label}
    </button>
  );
}
