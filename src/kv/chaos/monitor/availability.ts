/** Computes per-shard availability and outages from probe samples. */

import type { Sample } from './availability-probe.ts';
import type { FaultSpan } from './journal.ts';

export interface Gap {
  readonly shard: string;
  /** A gap runs from one successful probe to the next. */
  readonly fromMs: number;
  readonly toMs: number;
  /** A probe that was sent during the gap failed. */
  readonly hasFailure: boolean;
  /** No probe succeeded afterwards, so `toMs` is the time of the last failure. */
  readonly isOpen: boolean;
}

export interface ShardAvailability {
  readonly shard: string;
  /** Fraction of probed seconds with at least one success. */
  readonly share: number;
  readonly longestGapMs: number;
  /** Availability per second; null if the shard was not probed. */
  readonly seconds: readonly (boolean | null)[];
}

/** `Math.max(...numbers)` exceeds the argument limit on long runs. */
export const largest = (numbers: readonly number[], min = 0): number =>
  numbers.reduce((max, each) => Math.max(max, each), min);

const byShard = (samples: readonly Sample[]): Map<string, Sample[]> => {
  const shards = Map.groupBy(samples, ({ shard }) => shard);
  return new Map([...shards].sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true })));
};

/** Returns the gaps between successful probes, plus any trailing outage. */
function gapsOf(samples: readonly Sample[]): Gap[] {
  const gaps: Gap[] = [];
  const timeOf = ({ ok, sentMs, doneMs }: Sample): number => (ok ? doneMs : sentMs);
  for (const [shard, all] of byShard(samples)) {
    let fromMs = all.reduce((first, { sentMs }) => Math.min(first, sentMs), Number.POSITIVE_INFINITY);
    let failedMs: number | null = null;
    for (const { ok, doneMs } of all.sort((a, b) => timeOf(a) - timeOf(b))) {
      if (ok) {
        gaps.push({ shard, fromMs, toMs: doneMs, hasFailure: failedMs !== null, isOpen: false });
        [fromMs, failedMs] = [doneMs, null];
      } else failedMs = Math.max(failedMs ?? 0, doneMs);
    }
    if (failedMs !== null) gaps.push({ shard, fromMs, toMs: failedMs, hasFailure: true, isOpen: true });
  }
  return gaps;
}

/** Probes are 200 ms apart, so a healthy shard has gaps too. */
const MIN_OUTAGE_MS = 500;

export const outagesOf = (samples: readonly Sample[]): Gap[] =>
  gapsOf(samples).filter((gap) => gap.hasFailure || lengthOf(gap) >= MIN_OUTAGE_MS);

export interface Recovery {
  /** From the heal until the last shard served again, or until the end of the run. 0 if all were serving at the heal. */
  readonly durationMs: number;
  /** False if a shard never served again. */
  readonly isComplete: boolean;
}

const outlasts = ({ fromMs, toMs }: Gap, { track, healedMs }: FaultSpan): boolean =>
  track === 'faults' && healedMs !== null && fromMs <= healedMs && healedMs < toMs;

/** Returns null for a reshard or membership operation, which is not healed. */
export function recoveryOf(fault: FaultSpan, outages: readonly Gap[]): Recovery | null {
  const { track, healedMs } = fault;
  if (track !== 'faults' || healedMs === null) return null;
  const ongoing = outages.filter((gap) => outlasts(gap, fault));
  return {
    durationMs: largest(ongoing.map(({ toMs }) => toMs - healedMs)),
    isComplete: !ongoing.some(({ isOpen }) => isOpen),
  };
}

export function availabilityOf(samples: readonly Sample[], runMs: number): ShardAvailability[] {
  const gaps = gapsOf(samples);
  return [...byShard(samples)].map(([shard, all]) => {
    const seconds: (boolean | null)[] = new Array(Math.ceil(runMs / 1000)).fill(null);
    // A second counts by its responses. A slow probe leaves seconds without any, which belong to the outage.
    const secondOf = ({ doneMs }: Sample): number => Math.min(seconds.length - 1, Math.floor(doneMs / 1000));
    seconds.fill(false, secondOf(all[0]!), secondOf(all.at(-1)!) + 1);
    for (const sample of all) if (sample.ok) seconds[secondOf(sample)] = true;
    const probed = seconds.filter((each) => each !== null);
    const own = gaps.filter((gap) => gap.shard === shard);
    return {
      shard,
      share: probed.length === 0 ? 1 : probed.filter((each) => each === true).length / probed.length,
      longestGapMs: largest(own.map(lengthOf)),
      seconds,
    };
  });
}

/** A gap starts at the last successful probe, which precedes its cause. A heal can cause one too, shortly afterwards. */
const ONSET_MS = 1_000;

/**
 * Attributes a gap to one of the spans that were active when it began: an injected fault if there was one, or else the
 * latest reshard or membership operation.
 */
function causeOf(gap: Gap, spans: readonly FaultSpan[]): FaultSpan | undefined {
  const active = spans.filter(({ beganMs, healedMs }) => {
    const hasEnded = healedMs !== null && healedMs + ONSET_MS < gap.fromMs;
    return !hasEnded && beganMs <= Math.min(gap.toMs, gap.fromMs + ONSET_MS);
  });
  return active.findLast(({ track }) => track === 'faults') ?? active.at(-1);
}

export const lengthOf = (gap: Gap | null | undefined): number => (gap ? gap.toMs - gap.fromMs : 0);

/** Returns the longest gap that each span caused or prolonged. `spans` must be in the order in which they began. */
export function longestGapsByCause(spans: readonly FaultSpan[], gaps: readonly Gap[]): Map<FaultSpan, Gap> {
  const longest = new Map<FaultSpan, Gap>();
  for (const gap of gaps) {
    const cause = causeOf(gap, spans);
    for (const span of spans.filter((each) => each === cause || outlasts(gap, each)))
      if (lengthOf(gap) > lengthOf(longest.get(span))) longest.set(span, gap);
  }
  return longest;
}
