/** The `reshard` nemesis on a local cluster. Runs split, merge and copy plans one at a time, alongside other faults. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { formatSlots, SLOT_COUNT, subtractSlots } from '../../../shardctrl/index.ts';
import { slotsOfShard } from '../monitor/cluster-monitor.ts';
import { slotOf } from '../nemeses/aim.ts';
import type { FaultContext } from '../nemeses/nemesis.ts';
import { sleep } from '../support/sleep.ts';
import type { BackgroundDriver } from './fault-driver.ts';

const MAX_SHARDS = 4;
const MAX_MOVED_SLOTS = 500;
const INTERVAL_MS = { min: 500, max: 2_000 } as const;

/** For plans that can copy half of all keys. The small moves stay throttled, so that both ways are tested. */
const FAST = { fast: true };

/** The kinds of plan, as the journal names them. A complete run has finished each. */
export const RESHARD_KINDS = ['reshard:split', 'reshard:merge', 'reshard:copy'] as const;

export class ReshardDriver implements BackgroundDriver {
  isHeld = false;
  isIdle = true;
  readonly #context: FaultContext;
  #hasMovedMany = false;

  constructor(context: FaultContext) {
    this.#context = context;
  }

  /** Runs until aborted. A plan may still be running on return. */
  async run(): Promise<void> {
    const { plans, monitor, random, signal } = this.#context;
    for (let round = 1; !signal.aborted; round++) {
      await sleep(random.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
      if (signal.aborted || this.isHeld) continue;
      this.isIdle = false;
      await monitor.refresh();
      if (!plans.isRunning) await this.#begin(random.fork(`reshard-${round}`));
      await plans.whenEnded(signal, Number.POSITIVE_INFINITY);
      this.isIdle = true;
    }
  }

  /** Begins a kind of plan that the run has not finished yet, or else a random one. */
  #begin(random: SeededRandom): Promise<boolean> {
    const { plans, monitor, journal, movingKey } = this.#context;
    const ids = monitor.shards.map(({ id }) => id);
    const due = RESHARD_KINDS.find((kind) => !journal.hasFinished(kind));
    if (due === 'reshard:split' || (due !== undefined && ids.length === 1)) return plans.reshard(ids.length + 1);
    if (due === 'reshard:merge') return plans.reshard(ids.length - 1, FAST);
    if (due === undefined && ids.length >= 2 && (!this.#hasMovedMany || random.chance(0.1)))
      return this.#moveMany(random);
    if (due === 'reshard:copy' || (ids.length >= 2 && random.chance(0.3))) {
      const first = random.chance(0.5) ? slotOf(movingKey) : random.int(0, SLOT_COUNT - MAX_MOVED_SLOTS);
      const last = Math.min(SLOT_COUNT - 1, first + random.int(1, MAX_MOVED_SLOTS - 1));
      return plans.move(`${first}-${last}`, random.pick(ids));
    }
    const counts = Array.from({ length: MAX_SHARDS }, (_, i) => i + 1).filter((count) => count !== ids.length);
    return plans.reshard(random.pick(counts), { ...FAST, method: random.chance(0.2) ? 'copy' : 'auto' });
  }

  /** Moves all but the first slot of a shard. Unlike a small move it has many batches, and unlike a merge its source stays. */
  async #moveMany(random: SeededRandom): Promise<boolean> {
    const { plans, monitor } = this.#context;
    const [source, destination] = random.shuffle(monitor.shards);
    const slots = slotsOfShard(source!);
    if (slots.length === 0) return false;
    const moved = subtractSlots(slots, [[slots[0]![0], slots[0]![0]]]);
    const hasBegun = await plans.move(formatSlots(moved), destination!.id, FAST);
    this.#hasMovedMany ||= hasBegun;
    return hasBegun;
  }
}
