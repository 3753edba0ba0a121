/** Renders what clients noticed of a plan. */
import type { LatencyView, PlanView } from '../../client/index.ts';
import { durationText, plural } from './format.ts';

/** With fewer requests, the 99th percentile is simply the slowest one. */
const MIN_REQUESTS = 100;

const latencyText = (latencyMs: number): string =>
  latencyMs < 10 ? `${Number(latencyMs.toPrecision(2))}ms` : durationText(latencyMs);

function periodText({ requests, p99_ms: p99Ms }: LatencyView, when: string): string {
  if (p99Ms === null) return `no requests ${when}`;
  const count = plural(requests, 'request');
  return `${latencyText(p99Ms)} ${when} (${requests < MIN_REQUESTS ? `slowest of only ${count}` : count})`;
}

function clientText({ client_latency: latency }: PlanView): string {
  if (latency === undefined) return 'not recorded';
  const { before, during, missing_nodes: missing } = latency;
  const periods = `${periodText(before, 'before the plan')}, ${periodText(during, 'during the plan')}`;
  return missing.length === 0 ? periods : `${periods}; figures from ${missing.join(', ')} are incomplete`;
}

/** Returns no lines for a plan that had nothing to do, or whose moves are no longer kept. */
export function impactLines(plan: PlanView): string[] {
  if (plan.moves.length === 0 && plan.replica_changes === undefined) return [];
  const pauseMs = plan.longest_pause_ms ?? null;
  return [`longest pause: ${pauseMs === null ? 'none' : durationText(pauseMs)}`, `client p99: ${clientText(plan)}`];
}
