/** The result of a dry run, and the button that starts exactly that plan. */
import { useEffect, useState } from 'preact/hooks';
import { changesNothing, isAlreadyReached } from '../../api/admin/plan-effects.ts';
import { hasCode } from '../../client/errors.ts';
import type { PlanOptions, PlanView } from '../../client/index.ts';
import { byteText, countText, durationText, sum } from '../lib/format.ts';
import { useAction } from '../lib/hooks.ts';
import { useCluster } from '../lib/session.ts';
import { Button } from '../ui/controls.tsx';
import { ConfirmButton } from '../ui/dialog.tsx';
import { Facts } from '../ui/layout.tsx';
import { ErrorNotice, Notice } from '../ui/states.tsx';
import { Outcome, PlanWarnings, ReplicaChanges } from './plan-tables.tsx';
import { effectsText } from './plan-texts.ts';
import { startsFrom } from './slot-layout.ts';

export interface PlanRequest {
  /** The title of the confirmation, and the text of its button. */
  readonly question: string;
  readonly action: string;
  /** Sends the same request for the dry run and for the start. */
  send(options: Pick<PlanOptions, 'dryRun' | 'ifLayout'>): Promise<PlanView>;
}

export interface Preview {
  readonly request: PlanRequest;
  readonly plan: PlanView;
}

export const previewOf = async (request: PlanRequest): Promise<Preview> => ({
  request,
  plan: await request.send({ dryRun: true }),
});

export interface PreviewProps {
  preview: Preview;
  /** True while another plan is active. */
  isBusy: boolean;
  onPreview(preview: Preview): void;
  onStarted(): void;
}

export function PreviewSummary({ preview: { request, plan }, isBusy, onPreview, onStarted }: PreviewProps) {
  const { shards } = useCluster().cluster;
  const { run, pending, error } = useAction();
  // The server rejects the start after any other plan, and after changes that `startsFrom` does not compare.
  const [outdated, setOutdated] = useState<PlanView>();
  useEffect(() => void (isBusy && setOutdated(plan)), [isBusy]);
  if (isBusy || outdated === plan || !startsFrom(plan, shards)) {
    return (
      <>
        <Notice tone="warning">
          <div class="row spread">
            <p class="grow">
              <b>This preview is outdated.</b> {isBusy ? 'Another plan has started.' : 'The cluster has changed.'}
            </p>
            <Button disabled={isBusy} aria-busy={pending} onClick={() => run(() => previewOf(request).then(onPreview))}>
              Preview again
            </Button>
          </div>
        </Notice>
        <ErrorNotice error={error} />
      </>
    );
  }
  if (isAlreadyReached(plan)) return <Notice tone="good">The cluster already has this layout.</Notice>;
  if (changesNothing(plan)) {
    return (
      <>
        <PlanWarnings plan={plan} />
        <p>This plan would change nothing.</p>
      </>
    );
  }
  const { moves, predicted } = plan;
  async function start() {
    try {
      await request.send({ ifLayout: plan.layout });
    } catch (failure) {
      if (hasCode(failure, 'conflict')) setOutdated(plan);
      throw failure;
    }
    onStarted();
  }
  const total = (field: 'slot_count' | 'keys' | 'bytes') => sum(moves.map((move) => move[field]));
  const amounts = {
    'Slots to move': countText(total('slot_count')),
    Keys: countText(total('keys')),
    Data: byteText(total('bytes')),
    'Data to copy': byteText(sum(moves.map(({ method, bytes }) => (method === 'split' ? 0 : bytes)))),
    'Typical pause': durationText(predicted?.pause_ms),
  };
  const facts = {
    ...(moves.length > 0 && amounts),
    'Estimated time': <span title={predicted?.from}>{durationText(predicted?.time_ms)}</span>,
    'Possible range': `${durationText(predicted?.time_ms_min)} to ${durationText(predicted?.time_ms_max)}`,
  };
  return (
    <>
      <div class="row spread">
        <Facts facts={facts} />
        <ConfirmButton
          key={plan.created}
          variant="primary"
          label="Start"
          title={request.question}
          action={request.action}
          whenObsolete="The preview is outdated, so this plan can no longer be started."
          onConfirm={start}
        >
          <p>{effectsText(plan)} Clients keep reading and writing, and you can pause or cancel the plan.</p>
          <PlanWarnings plan={plan} />
        </ConfirmButton>
      </div>
      <PlanWarnings plan={plan} />
      <Outcome plan={plan} />
      <ReplicaChanges plan={plan} />
    </>
  );
}
