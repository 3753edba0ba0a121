/**
 * Injects one fault at a time: inject, hold, heal, then wait for every shard to recover. It works in cycles, each of
 * which tries every nemesis once.
 */
import type { AvailabilityProbe } from '../monitor/availability-probe.ts';
import { CUT_SHORT, familyOf } from '../monitor/journal.ts';
import type { ClusterContext, Nemesis } from '../nemeses/nemesis.ts';
import { GUARANTEES } from '../report/reach.ts';
import { sleep } from '../support/sleep.ts';

const HOLD_MS = { min: 1_500, max: 3_500 } as const;
const INTERVAL_MS = { min: 200, max: 800 } as const;
/** Further faults are pointless on a cluster that is this much later than the limit. */
const GIVE_UP_MS = 30_000;
/** In each cycle, a nemesis that finds no target gets this many attempts. */
const MAX_ATTEMPTS = 4;
/** Between two cycles, the background drivers always get the time to begin a change. */
const CYCLE_PAUSE_MS = 3_000;
/** A cycle gives up its remaining faults if the background change that they wait for takes this long. */
const HOLD_LIMIT_MS = 90_000;

/** Makes changes to the cluster alongside the faults, and pauses for the aimed ones. */
export interface BackgroundDriver {
  /** While set, it begins no new change. */
  isHeld: boolean;
  /** True if none of its changes is in flight. */
  readonly isIdle: boolean;
}

export interface FaultDriverOptions<Context> {
  readonly nemeses: readonly Nemesis<Context>[];
  readonly context: Context;
  readonly background: readonly BackgroundDriver[];
  readonly probe: Pick<AvailabilityProbe, 'whenServed' | 'describeOutage'>;
  /** Time allowed for every shard to recover after healing. */
  readonly limitMs: number;
  /** For how long the aimed faults of a cycle go before the others. */
  readonly aimedMs: number;
  /** False to stop after the first cycle. */
  readonly repeats: boolean;
  /** Ends what many faults leave behind. Runs before each `heal`, and after an injection that has found no target. */
  reset?(): Promise<void>;
  /** Keeps nodes from being added or removed during `work`. */
  runExclusive<T>(work: () => Promise<T>): Promise<T>;
}

/**
 * Puts the variants that the guarantees need first, and then one variant of every family before the second of any. A
 * run that ends early has then tried the most.
 */
function byPriority<T extends { readonly name: string }>(nemeses: readonly T[]): T[] {
  const isNeeded = ({ name }: T): boolean => GUARANTEES.some(({ faults }) => faults.includes(name));
  const sorted = [...nemeses.filter(isNeeded), ...nemeses.filter((each) => !isNeeded(each))];
  const placeInFamily = (each: T): number =>
    sorted.slice(0, sorted.indexOf(each)).filter(({ name }) => familyOf(name) === familyOf(each.name)).length;
  const rankOf = (each: T): number => (isNeeded(each) ? 0 : placeInFamily(each));
  return sorted.toSorted((a, b) => rankOf(a) - rankOf(b));
}

export class FaultDriver<Context extends ClusterContext> {
  /** True once the first cycle has ended. */
  isComplete = false;
  readonly #options: FaultDriverOptions<Context>;
  #rounds = 0;

  constructor(options: FaultDriverOptions<Context>) {
    this.#options = options;
  }

  /** Runs until aborted, or for one cycle. All faults are healed on return. */
  async run(): Promise<void> {
    const { nemeses, context, repeats } = this.#options;
    do {
      await this.#runCycle();
      this.isComplete = true;
      await sleep(CYCLE_PAUSE_MS, context.signal);
    } while (repeats && nemeses.length > 0 && !context.signal.aborted);
  }

  /**
   * After the opening fault come the aimed ones, on a cluster in which nothing else changes. The others follow, while the background
   * drivers make their changes. They get their turn after `aimedMs` at the latest, and also fill the time until a change
   * has ended.
   */
  async #runCycle(): Promise<void> {
    const { nemeses, context, background, aimedMs } = this.#options;
    const { journal, random, signal } = context;
    const [pending, beganMs] = [byPriority(random.shuffle(nemeses)), journal.now()];
    const attempts = new Map<Nemesis<Context>, number>();
    for (let lastMs = beganMs; pending.length > 0 && journal.now() < lastMs + HOLD_LIMIT_MS;) {
      const [aimed, other] = [pending.find(({ isAimed }) => isAimed), pending.find(({ isAimed }) => !isAimed)];
      const isHeld = aimed !== undefined && (other === undefined || journal.now() < beganMs + aimedMs);
      for (const driver of background) driver.isHeld = isHeld;
      await sleep(random.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
      const next = isHeld && background.every(({ isIdle }) => isIdle) ? aimed : other;
      const nemesis = pending.find(({ isFirst }) => isFirst) ?? next;
      if (signal.aborted) break;
      if (nemesis === undefined) continue;
      pending.splice(pending.indexOf(nemesis), 1);
      attempts.set(nemesis, (attempts.get(nemesis) ?? 0) + 1);
      // The next attempt follows another fault, which gives the cluster time to change.
      if (!(await this.#runFault(nemesis)) && attempts.get(nemesis)! < MAX_ATTEMPTS) pending.splice(1, 0, nemesis);
      lastMs = journal.now();
    }
    for (const driver of background) driver.isHeld = false;
  }

  /** Returns false if the nemesis has found no target. */
  async #runFault(nemesis: Nemesis<Context>): Promise<boolean> {
    const { context, probe, limitMs, reset, runExclusive } = this.#options;
    const { journal, signal } = context;
    const random = context.random.fork(`round-${++this.#rounds}`);
    // An outage can begin while the fault is still being injected.
    const { injectedMs, fault } = await runExclusive(async () => ({
      injectedMs: journal.now(),
      fault: await nemesis.inject({ ...context, random }),
    }));
    if (fault === null) {
      await reset?.();
      journal.noteSilently(`${nemesis.name} found no target, or missed its moment`);
      return false;
    }
    const span = journal.begin(nemesis.name, fault.what, 'faults', fault.beganMs ?? injectedMs);
    const heldMs = journal.now();
    await sleep(fault.holdMs ?? random.between(HOLD_MS.min, HOLD_MS.max), signal);
    if (signal.aborted) span.ended = CUT_SHORT;
    if (fault.isTolerated && !(await probe.whenServed(heldMs, limitMs, signal)) && !signal.aborted) {
      journal.stall(`during ${nemesis.name}, which leaves a majority, ${probe.describeOutage(heldMs, limitMs)}`);
      journal.endEarly('the cluster does not survive the loss of one node, so the run ends now');
    }
    await runExclusive(async () => {
      await reset?.();
      await fault.heal?.();
    });
    span.healedMs = journal.now();
    // If the run has ended, it waits for the recovery itself.
    if (!(await probe.whenServed(span.healedMs, limitMs, journal.ended)) && !journal.ended.aborted) {
      journal.stall(`after the heal of ${nemesis.name}, ${probe.describeOutage(span.healedMs, limitMs)}`);
      if (!(await probe.whenServed(span.healedMs, limitMs + GIVE_UP_MS, signal)))
        journal.endEarly('the cluster does not recover, so the run ends now');
    }
    await fault.settle?.();
    return true;
  }
}
