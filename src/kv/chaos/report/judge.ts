/** Checks the histories of a run, and decides for each whether enough has happened for a pass to mean something. */
import { describeOutcome, describeRequest, type Operation } from '../checker/history.ts';
import type { Call } from '../workloads/calls.ts';
import { checkWorkload } from '../workloads/check.ts';
import type { Anomaly } from '../workloads/workload.ts';
import type { WorkloadHistory } from '../workloads/workload-set.ts';
import type { Finding, Period, ShownOperation } from './run-record.ts';
import type { SafetyCheck } from './safety-checks.ts';
import { type Timing, timingOf, timingsOf } from './timings.ts';

/** A healthy cluster completes over ten operations of a workload in each second. */
const MAX_MS_PER_SUCCESS = 10_000;
/** Even a run that kills all nodes again and again stays above these. */
const MIN_SHARE_OF_SECONDS = 0.2;
const MIN_SHARE_OF_OPERATIONS = 0.1;
const MAX_CLUSTER_FINDINGS = 20;
const MAX_RESULT_LENGTH = 1_000;

export interface Judgement {
  readonly checks: readonly SafetyCheck[];
  readonly findings: readonly Finding[];
}

function show(entry: Operation | Call): ShownOperation {
  const { callMs, returnMs } = timingOf(entry);
  const common = { client: entry.client ?? null, node: entry.node ?? null, callMs, returnMs };
  if (!('callMs' in entry))
    return { ...common, request: describeRequest(entry), response: describeOutcome(entry.outcome) };
  const { name, outcome, result, error } = entry;
  // The result of a final read can have megabytes.
  const answer = (typeof result === 'string' ? result : (JSON.stringify(result) ?? 'ok')).slice(0, MAX_RESULT_LENGTH);
  return { ...common, request: name, response: outcome === 'committed' ? answer : `${outcome} (${error})` };
}

function findingOf(workload: string, { message, evidence }: Anomaly): Finding {
  const operations = evidence.map(show).sort((a, b) => a.callMs - b.callMs);
  const times = operations.map(({ callMs, returnMs }) => returnMs ?? callMs);
  return { workload, message, operations, atMs: times.length === 0 ? null : Math.max(...times) };
}

const hasSucceeded = ({ outcome }: Timing): boolean => outcome === 'succeeded';

/** Returns why the run as a whole has tested too little, or null. A cluster that does nothing violates nothing. */
function shortfallOf(timings: readonly Timing[], { fromMs, toMs }: Period): string | null {
  const succeeded = timings.filter(hasSucceeded);
  if (succeeded.length < MIN_SHARE_OF_OPERATIONS * timings.length)
    return `only ${succeeded.length} of the run's ${timings.length} operations succeeded`;
  const inTime = succeeded.filter(({ returnMs }) => returnMs! <= toMs);
  const seconds = new Set(inTime.map(({ returnMs }) => Math.floor((returnMs! - fromMs) / 1000))).size;
  const allSeconds = Math.ceil((toMs - fromMs) / 1000);
  return seconds < MIN_SHARE_OF_SECONDS * allSeconds
    ? `operations succeeded in only ${seconds} of the run's ${allSeconds} s`
    : null;
}

function resultOf(
  { workload, history }: WorkloadHistory,
  anomalies: readonly Anomaly[],
  shortfall: string | null,
): Omit<SafetyCheck, 'name'> {
  if (anomalies.some(({ isUndecided }) => !isUndecided)) return { result: 'failed', reason: '' };
  if (shortfall !== null) return { result: 'inconclusive', reason: shortfall };
  if (anomalies[0] !== undefined) return { result: 'inconclusive', reason: anomalies[0].message };
  if (history.isFinished) return { result: 'passed', reason: '' };
  if (workload.needsFinish) return { result: 'not_run', reason: 'it needs the final reads, which failed' };
  return { result: 'incomplete', reason: 'the history passed, but the final reads failed' };
}

/**
 * @param active the time in which faults were injected. Operations before it do not count towards a conclusive run.
 * @param onCrash called if a checker throws. The other checks still run.
 */
export function judgeHistories(
  histories: readonly WorkloadHistory[],
  active: Period,
  onCrash: (text: string) => void,
): Judgement {
  const { fromMs, toMs } = active;
  const timings = histories.map(({ history }) => timingsOf(history).filter(({ callMs }) => callMs >= fromMs));
  const runShortfall = shortfallOf(timings.flat(), active);
  const findings: Finding[] = [];
  const checks = histories.map((each, i): SafetyCheck => {
    const { name } = each.workload;
    const succeeded = timings[i]!.filter(hasSucceeded).length;
    const isEnough = succeeded > 0 && succeeded >= (toMs - fromMs) / MAX_MS_PER_SUCCESS;
    try {
      const anomalies = checkWorkload(each.workload, each.history);
      findings.push(...anomalies.filter(({ isUndecided }) => !isUndecided).map((anomaly) => findingOf(name, anomaly)));
      return {
        name,
        ...resultOf(each, anomalies, isEnough ? runShortfall : `only ${succeeded} of its operations succeeded`),
      };
    } catch (error) {
      onCrash(`checking ${name} failed: ${(error as Error).stack}`);
      return { name, result: 'not_run', reason: 'the checker failed' };
    }
  });
  return { checks, findings: findings.sort((a, b) => (a.atMs ?? toMs) - (b.atMs ?? toMs)) };
}

/**
 * Returns the result of a check that asks the cluster instead of a history.
 * @param reason why it could not be completed, or null
 */
export function clusterJudgement(name: string, violations: readonly string[], reason: string | null): Judgement {
  const findings = violations
    .slice(0, MAX_CLUSTER_FINDINGS)
    .map((message) => findingOf(name, { message, evidence: [] }));
  if (findings.length > 0) return { findings, checks: [{ name, result: 'failed', reason: '' }] };
  return { findings, checks: [{ name, result: reason === null ? 'passed' : 'not_run', reason: reason ?? '' }] };
}
