/**
 * Measures how long this node waits for each resource that a write needs. It only reads totals that are kept anyway,
 * and sends no probes. slow-node-detector.ts compares the results with those of the node's peers.
 */
import type { Clock, DurationHistogram, ReplicaHost } from '../../../raft/index.ts';

/** The CPU comes first, because a process that does not run also seems to wait for everything else. */
export const RESOURCES = ['cpu', 'disk', 'network', 'apply'] as const;
export type Resource = (typeof RESOURCES)[number];

/** The mean delay of one resource during about a second. */
export interface Delay {
  readonly totalMs: number;
  /** The part that a busy event loop does not explain. It may be negative. */
  readonly netMs: number;
}

export interface DelaySample {
  /** A resource that was not used is absent. */
  readonly delays: { readonly [R in Resource]?: Delay | undefined };
  /** The cores that the process used. */
  readonly cores: number;
}

export interface DelaySources {
  readonly clock: Clock;
  readonly stats: ReplicaHost['stats'];
  readonly cpuMs: () => number;
  readonly syncDurations: readonly DurationHistogram[];
  /** For each peer, the round trip of the last heartbeat, and how late the peer's event loop runs. */
  readonly links: () => readonly { readonly roundTripMs: number; readonly lateMs: number }[];
}

/** Starting an operation and noticing its end takes about this many turns of an event loop. */
const TURNS = { disk: 2, network: 3, apply: 3 };

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);

const readTotals = ({ clock, stats, cpuMs, syncDurations }: DelaySources) => ({
  ...stats.delays,
  nowMs: clock.monotonicMs(),
  cpuMs: cpuMs(),
  applyMs: stats.applies.sumMs,
  syncMs: sum(syncDurations.map(({ sumMs }) => sumMs)),
  syncs: sum(syncDurations.map((durations) => sum(durations.counts()))),
});

/** Returns a function that measures the delays since its previous call. */
export function delayMeter(sources: DelaySources): () => DelaySample {
  let totals = readTotals(sources);
  return () => {
    const before = totals;
    totals = readTotals(sources);
    const added = (name: keyof typeof totals): number => totals[name] - before[name];
    const mean = (count: number, sumMs: number, busyMs: number): Delay | undefined =>
      count === 0 ? undefined : { totalMs: sumMs / count, netMs: (sumMs - busyMs) / count };
    // A tick is late if the process was working or was not allowed to run. Only the former uses CPU time.
    const cpu = mean(added('ticks'), added('tickLateMs'), added('cpuMs'));
    const lateMs = cpu?.totalMs ?? 0;
    const disk = mean(added('syncs'), added('syncMs'), added('syncs') * TURNS.disk * lateMs);
    const busyWaitMs = Math.min(added('applyWaitMs'), added('applySteps') * TURNS.apply * lateMs);
    const apply = mean(added('applySteps'), added('applyMs') + added('applyWaitMs'), busyWaitMs);
    // One slow link could be the fault of either end. A slow interface delays even the node's fastest link.
    const links = sources.links();
    const network = {
      totalMs: Math.min(...links.map((link) => link.roundTripMs)),
      netMs: Math.min(...links.map((link) => link.roundTripMs - TURNS.network * (lateMs + link.lateMs))),
    };
    const delays = { cpu, disk, apply, network: links.length > 0 ? network : undefined };
    return { delays, cores: added('cpuMs') / added('nowMs') };
  };
}
