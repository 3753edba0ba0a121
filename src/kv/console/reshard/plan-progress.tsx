/** How far a plan has come, and what clients have noticed of it. */
import type { LatencyView, PlanView } from '../../client/index.ts';
import { byteText, countText, durationText, plural } from '../lib/format.ts';
import { useCluster } from '../lib/session.ts';
import { Bar, Time } from '../ui/indicators.tsx';
import { Facts } from '../ui/layout.tsx';
import { Cleanup } from './cleanup.tsx';
import { progressOf } from './plan-texts.ts';

export const PlanStarted = ({ plan }: { plan: PlanView }) => (
  <>
    Started <Time at={plan.created} />
    {plan.cause && `: ${plan.cause}`}
  </>
);

const timeLeftText = ({ eta_ms_min: minMs, eta_ms_max: maxMs }: PlanView): string =>
  minMs === undefined ? 'Not known yet' : `${durationText(minMs)} to ${durationText(maxMs)}`;

const p99Text = ({ requests, p99_ms: p99Ms }: LatencyView): string =>
  requests === 0 ? 'No requests' : `${durationText(p99Ms)} (${plural(requests, 'request')})`;

const latencyLimitText = ({ fast, max_latency_ms: limitMs }: PlanView): string =>
  fast ? 'None' : limitMs === undefined ? 'As set on the nodes' : `p99 of ${durationText(limitMs)}`;

export function PlanProgress({ plan }: { plan: PlanView }) {
  const progress = progressOf(plan, useCluster().cluster.shards);
  if (progress.length === 0) return null;
  const { client_latency: latency } = plan;
  return (
    <>
      <div class="field">
        {progress.map(({ label, done, total, text }) => (
          <div key={label} class="field">
            <span>
              <b>{countText(done)}</b> {text}
            </span>
            <Bar label={label} share={done / total} tone={plan.state === 'done' ? 'good' : 'info'} />
          </div>
        ))}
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
