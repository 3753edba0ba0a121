/** The tables and texts that the terminal and the HTML report share. The first row of a table is its head. */
import type { FaultSpan } from '../monitor/journal.ts';
import { describeLatency, describeOutage, describeRecovery, seconds } from './durations.ts';
import type { Finding, Outcome, ShownOperation } from './run-record.ts';
import { describeCheck } from './safety-checks.ts';
import type { Summary } from './summary.ts';
import type { Latency } from './timings.ts';

export type Table = readonly (readonly string[])[];

const MAX_SHOWN_FAULTS = 4;
/** A fault can cause a violation for a while after it has ended, as the cluster recovers. */
const AFTERMATH_MS = 5_000;

export const LATENCY_HEAD = ['p50', 'p99', 'max', 'errors'];

export const latencyCells = ({ p50Ms, p99Ms, maxMs, errors, operations }: Latency): string[] => [
  ...[p50Ms, p99Ms, maxMs].map(describeLatency),
  `${errors} of ${operations}`,
];

export const checkTable = ({ checks }: Outcome, { workloads }: Pick<Summary, 'workloads'>): Table => [
  ['check', ...(workloads.length > 0 ? ['succeeded', 'failed', 'unknown'] : []), 'result'],
  ...checks.map((check) => {
    const stats = workloads.find(({ name }) => name === check.name);
    const counts = [stats?.succeeded, stats?.failed, stats?.unknown].map((count) => String(count ?? '-'));
    return [check.name, ...(workloads.length > 0 ? counts : []), describeCheck(check)];
  }),
];

export const nemesisTable = ({ nemeses, baseline }: Summary, limitMs: number): Table => [
  ['fault', 'times', 'longest outage', 'recovery time', ...LATENCY_HEAD],
  ['(no fault)', '-', '-', '-', ...latencyCells(baseline)],
  ...nemeses.map(({ nemesis, times, gap, recovery, latency }) => [
    ...[nemesis, String(times), describeOutage(gap), describeRecovery(recovery, limitMs)],
    ...latencyCells(latency),
  ]),
];

/** Crashes and stalls, with their times. */
export const failuresOf = ({ journal }: Outcome): string[] =>
  [...journal.crashes, ...journal.stalls].map(({ atMs, text }) => `at ${seconds(atMs)}: ${text}`);

/** Leaves out the run's prefix, which every key has, and shortens a long text in the middle. */
export function readable(text: string, { prefix }: Pick<Outcome, 'prefix'>, maxLength: number): string {
  const short = text.replaceAll(prefix, '');
  const half = Math.floor(maxLength / 2);
  return short.length <= maxLength ? short : `${short.slice(0, half)}…${short.slice(1 - half)}`;
}

export const headlineOf = ({ workload, message }: Finding, outcome: Outcome): string =>
  `${workload}: ${readable(message.split('\n')[0]!.replace(/:$/, ''), outcome, 300)}`;

/** For example `plain1 via n2`. */
export const originOf = ({ client, node }: ShownOperation): string =>
  `${client ?? 'a client'}${node === null ? '' : ` via ${node}`}`;

/** Returns the latest faults and changes that were active between the operations of a violation, or shortly before. */
export function faultsAround({ operations, atMs }: Finding, { journal }: Outcome): FaultSpan[] {
  if (atMs === null) return [];
  const fromMs = Math.min(operations[0]!.callMs, atMs - AFTERMATH_MS);
  return journal.faults
    .filter(({ beganMs, healedMs }) => beganMs <= atMs && (healedMs ?? atMs) >= fromMs)
    .slice(-MAX_SHOWN_FAULTS);
}
