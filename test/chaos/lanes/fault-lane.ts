/** Injects one fault at a time: inject, hold, heal, then wait for every shard to recover. */
import type { SimRandom } from '../../support/random.js';
import type { Journal } from '../journal.js';
import type { Nemesis } from '../nemeses/nemesis.js';
import { pause } from '../pause.js';
import type { Site } from '../site/site.js';
import type { ServiceProbe } from '../watch/service-probe.js';

const HOLD_MS = { least: 1_500, most: 6_000 } as const;
const CALM_MS = { least: 500, most: 2_500 } as const;
/** Delay after a nemesis found no target. */
const NO_VICTIM_MS = 500;

export interface FaultLaneOptions {
  readonly nemeses: readonly Nemesis[];
  readonly site: Site;
  readonly journal: Journal;
  readonly probe: ServiceProbe;
  readonly random: SimRandom;
  /** Time allowed for every shard to recover after healing. */
  readonly limitMs: number;
  readonly signal: AbortSignal;
}

/** Runs until aborted. All faults are healed on return. */
export async function runFaults(options: FaultLaneOptions): Promise<void> {
  const { nemeses, random, signal } = options;
  if (nemeses.length === 0) return;
  let bag: Nemesis[] = [];
  for (let round = 1; !signal.aborted; round++) {
    await pause(random.between(CALM_MS.least, CALM_MS.most), signal);
    if (signal.aborted) return;
    // Draw without replacement so that short runs cover as many nemeses as possible.
    if (bag.length === 0) bag = random.shuffle(nemeses);
    await strike(bag.pop()!, random.fork(`round-${round}`), options);
  }
}

async function strike(nemesis: Nemesis, random: SimRandom, options: FaultLaneOptions): Promise<void> {
  const { site, journal, probe, limitMs, signal } = options;
  const fault = await site.alone(() => nemesis.inject(site, random));
  if (fault === null) {
    await pause(NO_VICTIM_MS, signal);
    return;
  }
  const span = journal.begin(nemesis.name, fault.what, 'faults');
  try {
    await pause(random.between(HOLD_MS.least, HOLD_MS.most), signal);
  } finally {
    span.healedMs = journal.now();
    await site.alone(() => fault.heal());
  }
  span.recoveredMs = await probe.whenServed(span.healedMs, limitMs);
  if (span.recoveredMs !== null) return;
  const unserved = probe.unservedSince(span.healedMs).join(', ');
  journal.stall(`${unserved} not served within ${limitMs / 1000} s after ${fault.what} was healed`);
}
