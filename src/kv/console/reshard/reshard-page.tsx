/** The resharding page: the slot map, a form for a new plan, and the current and earlier plans. */
import { useState } from 'preact/hooks';
import type { PlanHistory } from '../../client/index.ts';
import { useQuery } from '../lib/query.ts';
import { href, navigate, type Params } from '../lib/route.ts';
import { useCluster, useSession } from '../lib/session.ts';
import { Badge, Time } from '../ui/indicators.tsx';
import { Card, Page } from '../ui/layout.tsx';
import { Empty, Loaded, Notice } from '../ui/states.tsx';
import { Table } from '../ui/table.tsx';
import { MapHistory } from './map-history.tsx';
import { PlanCard } from './plan-card.tsx';
import type { PlanControlProps } from './plan-controls.tsx';
import { Planner } from './planner.tsx';
import { type Preview, previewOf } from './preview.tsx';
import { isActive, startsFrom } from './slot-layout.ts';
import { UndoPreview, undoRequest } from './undo.tsx';

export function ReshardPage({ params }: { params: Params }) {
  const { client, admin } = useSession();
  const { cluster, refresh } = useCluster();
  const [preview, setPreview] = useState<Preview | null>(null);
  const latest = useQuery(
    // Without a plan, asking for the latest one is a 404, which browsers log as an error.
    async (options) =>
      (await client.admin.plans(options)).length === 0 ? null : client.admin.planStatus(undefined, options),
    { everyMs: 1_000 },
  );
  const active = isActive(latest.data);
  const leaderless = cluster.controller.leader === null;
  const onChanged = () => {
    refresh();
    latest.refresh();
  };
  const onStarted = () => {
    setPreview(null);
    navigate('resharding');
    onChanged();
  };
  const canStart = !active && !leaderless;
  const onUndo = canStart ? (id: string) => previewOf(undoRequest(client, id)).then(setPreview) : null;
  const previewProps = { isBusy: active, onPreview: setPreview, onStarted };
  const previewed = preview && startsFrom(preview.plan, cluster.shards) ? preview.plan : null;
  return (
    <Page title="Resharding" subtitle="Every key hashes to one of 16,384 slots. A plan moves slots between shards.">
      {leaderless && (
        <Notice tone="warning">
          The controller has no leader, so plans cannot start or continue. This is the last known map.
        </Notice>
      )}
      <MapHistory params={params} moves={(active ? latest.data : previewed)?.moves ?? []} />
      {admin &&
        (preview?.plan.undoes ? (
          <UndoPreview {...previewProps} preview={preview} onDiscard={() => setPreview(null)} />
        ) : (
          (canStart || preview) && <Planner {...previewProps} preview={preview} />
        ))}
      <Loaded query={latest} what="the plans">
        {(plan) =>
          plan === null ? (
            <NoPlans />
          ) : (
            <>
              {params.plan && params.plan !== plan.id ? (
                <EarlierPlan key={params.plan} id={params.plan} onUndo={onUndo} />
              ) : (
                <PlanCard
                  key={plan.id}
                  plan={plan}
                  isChosen={params.plan === plan.id}
                  onChanged={onChanged}
                  onUndo={onUndo}
                />
              )}
              <History plans={plan.history ?? []} />
            </>
          )
        }
      </Loaded>
    </Page>
  );
}

const NoPlans = () => (
  <div class="card">
    <Empty icon="resharding" title="No plans yet">
      The progress and receipts of a plan appear here.
    </Empty>
  </div>
);

function EarlierPlan({ id, onUndo }: { id: string } & Pick<PlanControlProps, 'onUndo'>) {
  const { client } = useSession();
  const query = useQuery((options) => client.admin.request('GET /v1/admin/reshard/{id}', { id }, options));
  return (
    <Loaded query={query} what="the plan">
      {(plan) => <PlanCard plan={plan} isChosen onChanged={query.refresh} onUndo={onUndo} />}
    </Loaded>
  );
}

const History = ({ plans }: { plans: PlanHistory }) =>
  plans.length > 1 && (
    <Card title="All plans">
      <Table
        rows={plans}
        rowKey={({ id }) => id}
        pageSize={10}
        columns={[
          { title: 'Plan', cell: ({ id }) => <a href={href('resharding', { plan: id })}>{id}</a> },
          { title: 'State', cell: ({ state }) => <Badge state={state} /> },
          { title: 'Started', cell: ({ created }) => <Time at={created} /> },
        ]}
      />
    </Card>
  );
