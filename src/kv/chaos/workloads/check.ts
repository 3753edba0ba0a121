/** Runs a workload's checks on its history. */

import type { Operation } from '../checker/history.ts';
import { checkLinearizable } from '../checker/linearizability.ts';
import type { Model } from '../checker/model.ts';
import { registerModel } from '../checker/register-model.ts';
import { checkRevisions } from '../checker/revision-oracle.ts';
import { type Checker, checkErrorCode, MAX_EVIDENCE_CALLS } from './calls.ts';
import type { Anomaly, History, HistorySettings, Workload } from './workload.ts';

/** How early a lease may end. The nodes agree on the time to about 200 ms, and notice a clock fault after a moment. */
export const EARLY_MS = 500;
/** One bug usually shows many times, and the first few explain it. */
const MAX_ANOMALIES = 3;

/** Returns the checker of a workload's calls, which reports each violation to `onAnomaly`. */
export function checkerOf(workload: Workload, settings: HistorySettings, onAnomaly: (found: Anomaly) => void): Checker {
  const { prefix, limitMs } = settings;
  const fail = (message: string, evidence: Anomaly['evidence']): void => onAnomaly({ message, evidence });
  const env = { prefix, limitMs, earlyMs: () => EARLY_MS, fail };
  return workload.checker?.(env) ?? { observe: (call) => checkErrorCode(env, call), finish: () => undefined };
}

/** Returns the first few anomalies in a history's operations, and those in its calls. */
export function checkWorkload(workload: Workload, history: History): Anomaly[] {
  const anomalies: Anomaly[] = [];
  const checker = checkerOf(workload, history, (anomaly) => anomalies.push(anomaly));
  for (const call of history.calls) checker.observe(call);
  if (history.isFinished) checker.finish();
  return [workload.check?.(history) ?? [], anomalies].flatMap((each) => each.slice(0, MAX_ANOMALIES));
}

/** Checks that each key's operations are linearizable. Returns at most one anomaly. */
function linearizabilityAnomalies<State>(model: Model<State>, operations: readonly Operation[]): Anomaly[] {
  const result = checkLinearizable(model, operations);
  if (result.ok) return [];
  if (result.kind === 'too_large') return [{ message: result.message, evidence: [], isUndecided: true }];
  const { message, culprits, longest, prefix } = result.violation;
  // The operation that fits nowhere, the writes that it claims to have seen, and the last ones that it must have seen.
  const valuesSeen = culprits.flatMap(({ outcome }) => (outcome.kind === 'found' ? outcome.value : []));
  const seen = prefix.filter(({ kind, value }) => kind === 'put' && valuesSeen.includes(value!));
  const order = longest?.order ?? [];
  const lastWrites = order.filter(({ kind, outcome }) => kind !== 'get' && outcome.kind !== 'precondition_failed');
  const blocked = (longest?.blocked ?? []).flatMap(({ operation, other }) => [operation, other ?? operation]);
  const ids = [...culprits, ...seen, ...lastWrites.slice(-2), ...order.slice(-1), ...blocked].map(({ id }) => id);
  // The prefix shows an operation that returned later as open, so the evidence is taken from the whole history.
  const shown = new Set([...new Set(ids)].slice(0, MAX_EVIDENCE_CALLS));
  return [{ message, evidence: operations.filter(({ id }) => shown.has(id)) }];
}

/** Checks only that revisions increase. This is fast, and also valid for any part of a history. */
export function revisionAnomalies(operations: readonly Operation[]): Anomaly[] {
  const result = checkRevisions(operations);
  return result.ok ? [] : [{ message: result.message, evidence: result.operations }];
}

/** Runs both checks. A revision out of order is the shorter explanation, so it comes first. */
export function singleKeyAnomalies<State>(model: Model<State>, operations: readonly Operation[]): Anomaly[] {
  const anomalies = revisionAnomalies(operations);
  return anomalies.length > 0 ? anomalies : linearizabilityAnomalies(model, operations);
}

/** Checks a history of puts, gets and deletes. */
export const registerAnomalies = ({ operations }: Pick<History, 'operations'>): Anomaly[] =>
  singleKeyAnomalies(registerModel, operations);
