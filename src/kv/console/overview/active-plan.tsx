/** The plan that is running or paused, if there is one. */
import { useQuery } from '../lib/query.ts';
import { href } from '../lib/route.ts';
import { useCluster, useSession } from '../lib/session.ts';
import { PlanProgress, PlanStarted } from '../reshard/plan-progress.tsx';
import { isActive } from '../reshard/slot-layout.ts';
import { Badge } from '../ui/indicators.tsx';
import { Card } from '../ui/layout.tsx';

export function ActivePlan() {
  const { client } = useSession();
  // Only the controller's leader reports plans. The health notice already says when there is none.
  const hasLeader = useCluster().cluster.controller.leader !== null;
  const { data: plan } = useQuery(
    async (options) => {
      const active = hasLeader ? (await client.admin.plans(options)).find(isActive) : undefined;
      return active === undefined ? null : client.admin.planStatus(active.id, options);
    },
    { input: hasLeader },
  );
  if (!plan) return null;
  return (
    <Card
      title={`Plan ${plan.id}`}
      subtitle={<PlanStarted plan={plan} />}
      actions={
        <>
          <Badge state={plan.state} />
          <a href={href('resharding', { plan: plan.id })}>View plan</a>
        </>
      }
    >
      <PlanProgress plan={plan} />
    </Card>
  );
}
