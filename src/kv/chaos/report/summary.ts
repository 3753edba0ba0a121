/** Computes statistics by workload, shard and fault. */
import {
  availabilityOf,
  type Gap,
  lengthOf,
  longestGapsByCause,
  outagesOf,
  type Recovery,
  recoveryOf,
  type ShardAvailability,
} from '../monitor/availability.ts';
import type { FaultSpan } from '../monitor/journal.ts';
import type { RunRecord, Untested } from './run-record.ts';
import { type Latency, latencyOf, type Timing, timingsOf } from './timings.ts';
import { neverRan } from './verdict.ts';

const MAX_OPERATION_MS = 10_000;

export interface WorkloadStats {
  readonly name: string;
  readonly timings: readonly Timing[];
  readonly succeeded: number;
  /** Operations known to have had no effect. */
  readonly failed: number;
  readonly unknown: number;
}

interface Impact {
  /** The longest outage. */
  readonly gap: Gap | null;
  readonly recovery: Recovery | null;
  /** Of the operations that were sent between the start of the fault and the recovery from it. */
  readonly latency: Latency;
}

export interface FaultStats extends Impact {
  readonly fault: FaultSpan;
}

/** The worst outage and recovery of all faults of a nemesis, and the latency over all of them. */
export interface NemesisStats extends Impact {
  readonly nemesis: string;
  readonly times: number;
}

export interface Summary {
  readonly workloads: readonly WorkloadStats[];
  readonly shards: readonly ShardAvailability[];
  readonly faults: readonly FaultStats[];
  readonly nemeses: readonly NemesisStats[];
  /** Of the operations that overlap with no fault. */
  readonly baseline: Latency;
  /** One entry for each reason, with the names of all that it applies to. */
  readonly untested: readonly Untested[];
}

/** Returns the index of the first timing that was called at or after `atMs`. */
function indexAt(sorted: readonly Timing[], atMs: number): number {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle]!.callMs < atMs) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function summarize(record: RunRecord): Summary {
  const { journal, histories, samples, runMs, active } = record;
  const workloads = histories.map(({ workload, history }) => statsOf(workload.name, timingsOf(history)));
  const requests = workloads
    .flatMap(({ timings }, i) => (histories[i]!.workload.isUnmeasured ? [] : timings))
    .sort((a, b) => a.callMs - b.callMs);
  const between = (fromMs: number, toMs: number): Timing[] =>
    requests.slice(indexAt(requests, fromMs), indexAt(requests, toMs));
  const shards = journal.epochs.at(-1)?.shards;
  // The probes of a shard that has been merged into another one simply end.
  const outages = outagesOf(samples).map((gap) =>
    shards?.includes(gap.shard) === false ? { ...gap, isOpen: false } : gap,
  );
  const gaps = longestGapsByCause(journal.faults, outages);
  const faults = journal.faults.map((fault) => {
    const recovery = recoveryOf(fault, outages);
    const during = between(fault.beganMs, (fault.healedMs ?? runMs) + (recovery?.durationMs ?? 0));
    return { fault, recovery, during, gap: gaps.get(fault) ?? null, latency: latencyOf(during) };
  });
  const disturbed = new Set(faults.flatMap(({ fault, during }) => (fault.track === 'faults' ? during : [])));
  const starts = journal.faults.flatMap(({ track, beganMs }) => (track === 'faults' ? beganMs : []));
  // The end of an operation with an unknown outcome is not recorded, so the longest timeout stands in for it.
  const meetsNextFault = ({ callMs, returnMs }: Timing): boolean =>
    starts.some((beganMs) => callMs <= beganMs && beganMs <= (returnMs ?? callMs + MAX_OPERATION_MS));
  const names = [...new Set(journal.faults.map(({ nemesis }) => nemesis))].sort();
  return {
    ...{ workloads, faults },
    shards: availabilityOf(samples, runMs),
    nemeses: names.map((name) =>
      combine(
        name,
        faults.filter(({ fault }) => fault.nemesis === name),
      ),
    ),
    baseline: latencyOf(
      between(active.fromMs, active.toMs).filter((timing) => !disturbed.has(timing) && !meetsNextFault(timing)),
    ),
    untested: untestedOf(record),
  };
}

function statsOf(name: string, timings: readonly Timing[]): WorkloadStats {
  const counts = { succeeded: 0, failed: 0, unknown: 0 };
  for (const { outcome } of timings) counts[outcome]++;
  return { name, timings, ...counts };
}

function combine(
  nemesis: string,
  faults: readonly (FaultStats & { readonly during: readonly Timing[] })[],
): NemesisStats {
  const recoveries = faults
    .flatMap(({ recovery }) => recovery ?? [])
    .sort((a, b) => Number(a.isComplete) - Number(b.isComplete) || b.durationMs - a.durationMs);
  return {
    nemesis,
    times: faults.length,
    gap: faults.reduce<Gap | null>((max, { gap }) => (lengthOf(gap) > lengthOf(max) ? gap : max), null),
    recovery: recoveries[0] ?? null,
    latency: latencyOf(faults.flatMap(({ during }) => during)),
  };
}

function untestedOf(record: RunRecord): Untested[] {
  const reason = 'the run ended before its turn, or it found no target';
  const all = [...record.skipped, ...neverRan(record).map((name) => ({ name, reason }))];
  return [...new Set(all.map((each) => each.reason))].map((each) => ({
    name: all.flatMap((other) => (other.reason === each ? other.name : [])).join(', '),
    reason: each,
  }));
}
