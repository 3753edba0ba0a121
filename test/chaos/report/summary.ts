/** Computes statistics by workload, shard and nemesis. */
import type { FaultSpan } from '../journal.js';
import {
  availabilityOf,
  type Gap,
  lengthOf,
  longestGapsByCause,
  outagesOf,
  type Recovery,
  recoveryOf,
  type ShardAvailability,
} from '../monitor/availability.js';
import type { RunRecord, TimedOperation } from './run-record.js';

export interface OperationCounts {
  readonly name: string;
  readonly answered: number;
  /** Operations known to have had no effect. */
  readonly failed: number;
  readonly unknown: number;
  readonly slowestMs: number;
}

export interface FaultStats {
  readonly fault: FaultSpan;
  /** The longest outage that it caused. */
  readonly gap: Gap | null;
  readonly recovery: Recovery | null;
}

export interface NemesisStats {
  readonly nemesis: string;
  readonly times: number;
  readonly longestGap: Gap | null;
  readonly slowestRecovery: Recovery | null;
}

export interface Summary {
  readonly operations: readonly OperationCounts[];
  readonly shards: readonly ShardAvailability[];
  readonly faults: readonly FaultStats[];
  readonly nemeses: readonly NemesisStats[];
  /** Planned nemeses that found no target, or whose turn did not come. */
  readonly neverRan: readonly string[];
}

export function summarize(record: RunRecord): Summary {
  const shards = record.journal.epochs.at(-1)?.shards;
  // The probes of a shard that has been merged into another one simply end.
  const outages = outagesOf(record.samples).map((gap) =>
    shards?.includes(gap.shard) === false ? { ...gap, isOpen: false } : gap,
  );
  const gaps = longestGapsByCause(record.journal.faults, outages);
  const faults = record.journal.faults.map((fault) => ({
    fault,
    gap: gaps.get(fault) ?? null,
    recovery: recoveryOf(fault, outages),
  }));
  return {
    operations: record.workloads.map(({ name, operations, extra }) => countsOf(name, operations, extra)),
    shards: availabilityOf(record.samples, record.runMs),
    faults,
    nemeses: nemesesOf(faults),
    neverRan: record.planned.filter((name) => !faults.some(({ fault }) => `${fault.nemesis}:`.startsWith(`${name}:`))),
  };
}

function countsOf(name: string, operations: readonly TimedOperation[], extra: number): OperationCounts {
  let [answered, failed, unknown, slowestMs] = [extra, 0, 0, 0];
  for (const { outcome, call, return: end } of operations) {
    if (outcome.kind === 'failed') failed++;
    else if (outcome.kind === 'unknown') unknown++;
    else answered++;
    if (end !== null) slowestMs = Math.max(slowestMs, end - call);
  }
  return { name, answered, failed, unknown, slowestMs };
}

function nemesesOf(faults: readonly FaultStats[]): NemesisStats[] {
  const names = [...new Set(faults.map(({ fault }) => fault.nemesis))].sort();
  return names.map((nemesis) => {
    const own = faults.filter(({ fault }) => fault.nemesis === nemesis);
    const longestGap = own.reduce<Gap | null>((max, { gap }) => (lengthOf(gap) > lengthOf(max) ? gap : max), null);
    const recoveries = own
      .flatMap(({ recovery }) => recovery ?? [])
      .sort((a, b) => Number(a.isComplete) - Number(b.isComplete) || b.durationMs - a.durationMs);
    return { nemesis, times: own.length, longestGap, slowestRecovery: recoveries[0] ?? null };
  });
}
