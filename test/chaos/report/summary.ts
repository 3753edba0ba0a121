/** Computes statistics by workload, shard and nemesis. */
import type { FaultSpan } from '../journal.js';
import {
  availabilityOf,
  type Gap,
  gapsOf,
  lengthOf,
  longestGapsByCause,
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
  readonly gap: Gap | null;
}

export interface NemesisStats {
  readonly nemesis: string;
  readonly times: number;
  readonly longestGapMs: number;
  readonly longestGapShard: string;
  /** Null if a recovery timed out; undefined for nemeses that need no healing. */
  readonly slowestRecoveryMs: number | null | undefined;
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
  const gaps = longestGapsByCause(record.journal.faults, gapsOf(record.samples));
  const faults = record.journal.faults.map((fault) => ({ fault, gap: gaps.get(fault) ?? null }));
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
    const worst = own.reduce<Gap | null>((max, { gap }) => (lengthOf(gap) > lengthOf(max) ? gap : max), null);
    const healed = own.filter(({ fault }) => fault.lane === 'faults');
    const recoveries = healed.map(({ fault }) => fault.recoveredMs);
    const known = recoveries.filter((each) => each !== null);
    const slowest = known.length < recoveries.length ? null : Math.max(0, ...known);
    return {
      nemesis,
      times: own.length,
      longestGapMs: lengthOf(worst),
      longestGapShard: worst?.shard ?? '',
      slowestRecoveryMs: healed.length === 0 ? undefined : slowest,
    };
  });
}
