/** How far a plan has come, and what clients have noticed of it. */
import type { LatencyView, PlanView } from '../../client/index.ts';
import { byteText, countText, durationText, plural, sum } from '../lib/format.ts';
import { useCluster } from '../lib/session.ts';
import { Bar, Time } from '../ui/indicators.tsx';
import { Facts } from '../ui/layout.tsx';
import { Cleanup } from './cleanup.tsx';
import { movedSlots, type Owners } from './slot-layout.ts';

export const PlanStarted = ({ plan }: { plan: PlanView }) => (
  <>
    Started <Time at={plan.created} />
    {plan.cause && `: ${plan.cause}`}
  </>
);

/** Counts slots or, if the plan moves none, changes of replicas. */
function progressOf({ moves, replica_changes: changes = [] }: PlanView, owners: Owners) {
  if (moves.length === 0) {
    const done = changes.filter(({ phase }) => phase === 'done').length;
    return { done, total: changes.length, noun: 'shard', verb: 'changed', label: 'Shards changed' };
  }
  const done = sum(moves.map((move) => movedSlots(move, owners))) ?? 0;
  const total = sum(moves.map((move) => move.slot_count)) ?? 0;
  return { done, total, noun: 'slot', verb: 'moved', label: 'Slots moved' };
}

const timeLeftText = ({ eta_ms_min: minMs, eta_ms_max: maxMs }: PlanView): string =>
  minMs === undefined ? 'Not known yet' : `${durationText(minMs)} to ${durationText(maxMs)}`;

const p99Text = ({ requests, p99_ms: p99Ms }: LatencyView): string =>
  requests === 0 ? 'No requests' : `${durationText(p99Ms)} (${plural(requests, 'request')})`;

const latencyLimitText = ({ fast, max_latency_ms: limitMs }: PlanView): string =>
  fast ? 'None' : limitMs === undefined ? 'As set on the nodes' : `p99 of ${durationText(limitMs)}`;

export function PlanProgress({ plan }: { plan: PlanView }) {
  const { done, total, noun, verb, label } = progressOf(plan, useCluster().cluster.shards);
  if (total === 0) return null;
  const { client_latency: latency } = plan;
  return (
    <>
      <div class="field">
        <span>
          <b>{countText(done)}</b> of {plural(total, noun)} {verb}
        </span>
        <Bar label={label} share={done / total} tone={plan.state === 'done' ? 'good' : 'info'} />
        {plan.moves.length > 0 && <Cleanup plan={plan} />}
      </div>
      <Facts
        facts={{
          'Time left': plan.state === 'running' && !plan.serving && timeLeftText(plan),
          'Copy limit': plan.max_rate_bytes !== undefined && `${byteText(plan.max_rate_bytes)}/s`,
          'Latency limit': latencyLimitText(plan),
          'Longest pause': durationText(plan.longest_pause_ms),
          'Client p99 before': latency && p99Text(latency.before),
          'Client p99 during': latency && p99Text(latency.during),
          'Incomplete figures from': latency?.missing_nodes.join(', ') || undefined,
        }}
      />
    </>
  );
}
