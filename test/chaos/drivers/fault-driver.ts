/** Injects one fault at a time: inject, hold, heal, then wait for every shard to recover. */
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { sleep } from '../../../src/kv/chaos/support/sleep.js';
import type { Journal } from '../journal.js';
import type { AvailabilityProbe } from '../monitor/availability-probe.js';
import type { Nemesis } from '../nemeses/nemesis.js';
import type { Testbed } from '../testbed/testbed.js';

const HOLD_MS = { min: 1_500, max: 6_000 } as const;
const INTERVAL_MS = { min: 500, max: 2_500 } as const;
/** Delay after a nemesis found no target. */
const NO_VICTIM_MS = 500;

export interface FaultDriverOptions {
  readonly nemeses: readonly Nemesis[];
  readonly testbed: Testbed;
  readonly journal: Journal;
  readonly probe: AvailabilityProbe;
  readonly random: SimRandom;
  /** Time allowed for every shard to recover after healing. */
  readonly limitMs: number;
  readonly signal: AbortSignal;
}

/** Runs until aborted. All faults are healed on return. */
export async function runFaults(options: FaultDriverOptions): Promise<void> {
  const { nemeses, random, signal } = options;
  if (nemeses.length === 0) return;
  let bag: Nemesis[] = [];
  for (let round = 1; !signal.aborted; round++) {
    await sleep(random.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
    if (signal.aborted) return;
    // Draw without replacement so that short runs cover as many nemeses as possible.
    if (bag.length === 0) bag = random.shuffle(nemeses);
    await runFault(bag.pop()!, random.fork(`round-${round}`), options);
  }
}

async function runFault(nemesis: Nemesis, random: SimRandom, options: FaultDriverOptions): Promise<void> {
  const { testbed, journal, probe, limitMs, signal } = options;
  // An outage can begin while the fault is still being injected.
  const { beganMs, fault } = await testbed.runExclusive(async () => ({
    beganMs: journal.now(),
    fault: await nemesis.inject(testbed, random),
  }));
  if (fault === null) {
    await sleep(NO_VICTIM_MS, signal);
    return;
  }
  const span = journal.begin(nemesis.name, fault.what, 'faults', beganMs);
  try {
    await sleep(random.between(HOLD_MS.min, HOLD_MS.max), signal);
  } finally {
    span.healedMs = journal.now();
    await testbed.runExclusive(() => fault.heal());
  }
  if (await probe.whenServed(span.healedMs, limitMs)) return;
  const unserved = probe.unservedSince(span.healedMs).join(', ');
  journal.stall(`${unserved} not served within ${limitMs / 1000} s after ${fault.what} was healed`);
}
