/**
 * Faults triggered by the steps of a slot migration. A copy lasts only milliseconds, so randomly timed faults rarely
 * hit one.
 *
 *   migration_traffic    clients write, delete, read and list keys in the slots being copied
 *   controller_transfer  the controller changes leader, which must abort the import or find the installed round
 *   copy_reset           the connection on which the driver awaits the copy breaks, so it requests the copy again
 *   late_install         the Install arrives after the pause budget has run out
 */

import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SlotRanges } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import { isInstallOf } from '../../../support/transport/rpc-frames.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import { leaderOf, type ReplicaView } from '../../invariants/invariant.ts';
import type { TargetedTraffic } from '../../workload/workload.ts';
import type { Fault } from '../catalog.ts';

interface TriggeredFaultsOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly random: SeededRandom;
  readonly faults: ReadonlySet<Fault>;
  readonly leaders: () => readonly ReplicaView[];
  /** Transfers leadership to a random member. */
  readonly transferLeader: (view: ReplicaView) => void;
  /** Directs a burst of client traffic at these slots. */
  readonly targetSlots: (slots: SlotRanges, what: TargetedTraffic) => void;
  readonly trace: Trace;
}

/** For triggered faults that also fail nodes. */
export interface InterruptionOptions extends TriggeredFaultsOptions {
  readonly nodes: readonly SimNode[];
  readonly quickRestart: (node: SimNode) => void;
  /** Partitions the node from all others for up to a few seconds. */
  readonly isolate: (node: SimNode) => void;
  /** False once the recovery phase has begun. */
  readonly isActive: () => boolean;
}

/** Limits per move. With more, it never finishes, or deleted keys are rewritten before a lost delete can show. */
const MAX_BURSTS = 2;
const MAX_RESETS = 2;

/** Per run, since each starts a workload of its own. */
const MAX_MOVES_WITH_TRANSACTIONS = 5;

const MAX_LATE_INSTALLS = 2;
/** Install delays, chosen to exceed the short and the long `max_pause_ms` that the nemesis uses. */
const INSTALL_DELAYS_MS = [
  { min: 10, max: 400 },
  { min: 4_900, max: 9_000 },
] as const;

/** The faults still to be injected into one move. */
interface FaultBudget {
  /** The source shard. */
  readonly source: number;
  bursts: number;
  resets: number;
  lateInstalls: number;
}

/** Minimum time between controller transfers, so that plans can still finish. */
const TRANSFER_INTERVAL_MS = 4_000;

export class TriggeredFaults {
  readonly #options: TriggeredFaultsOptions;
  readonly #random: SeededRandom;
  readonly #lists: SeededRandom;
  readonly #shortLived: SeededRandom;
  readonly #trafficProbability: number;
  readonly #transferProbability: number;
  readonly #resetProbability: number;
  readonly #lateInstallProbability: number;
  readonly #budgets = new Map<number, FaultBudget>();
  #nextTransferMs = 0;

  constructor(options: TriggeredFaultsOptions) {
    this.#options = options;
    const { random, faults } = options;
    this.#random = random;
    this.#lists = random.fork('lists');
    this.#shortLived = random.fork('loans');
    const probability = (fault: Fault): number => (faults.has(fault) ? random.between(0.2, 0.9) : 0);
    this.#trafficProbability = probability('migration_traffic');
    this.#transferProbability = probability('controller_transfer');
    this.#resetProbability = probability('copy_reset');
    this.#lateInstallProbability = probability('late_install');
  }

  applied(command: KvCommand, result: KvResult, group: number): void {
    const { targetSlots } = this.#options;
    if (result.kind === 'ok' && command.kind === 'begin_export') {
      const isEarly = !this.#budgets.has(command.move) && this.#budgets.size < MAX_MOVES_WITH_TRANSACTIONS;
      if (this.#trafficProbability > 0 && isEarly) targetSlots(command.slots, 'transactions');
      this.#budgets.set(command.move, this.#budgetFor(group));
      // These keys expire while the slots are frozen or just after they have moved.
      if (this.#shortLived.chance(this.#trafficProbability)) targetSlots(command.slots, 'short_lived');
    }
    if (result.kind === 'frozen' && command.kind === 'freeze') {
      this.#frozen(command.move);
      // List while the slots change owner.
      if (this.#lists.chance(this.#trafficProbability)) this.#soon(() => targetSlots(command.slots, 'list'));
    }
    if (result.kind === 'installed' && command.kind === 'install') this.#installed(command);
    // An empty page leaves no data behind that could go stale.
    if (result.kind === 'ok' && command.kind === 'page' && command.records.length > 0)
      this.#copied(command.move, command.slots);
  }

  #installed({ slots, round }: Extract<KvCommand, { kind: 'install' }>): void {
    const { targetSlots, scheduler } = this.#options;
    // The destination now serves the slots, and the source has not learned that yet.
    if (this.#random.chance(this.#trafficProbability)) this.#soon(() => targetSlots(slots, 'rewrite'));
    if (round > 1 && this.#lists.chance(this.#transferProbability))
      scheduler.after(0, () => this.#transferController());
  }

  #budgetFor(source: number): FaultBudget {
    return {
      source,
      bursts: this.#random.int(1, MAX_BURSTS),
      resets: this.#random.int(1, MAX_RESETS),
      lateInstalls: MAX_LATE_INSTALLS,
    };
  }

  #frozen(move: number): void {
    const budget = this.#budgets.get(move);
    if (budget === undefined || budget.lateInstalls === 0 || !this.#random.chance(this.#lateInstallProbability)) return;
    budget.lateInstalls--;
    const { min, max } = this.#random.pick(INSTALL_DELAYS_MS);
    this.#options.trace.add('nemesis', `delaying Installs of move ${move}`);
    this.#options.network.delayRpc((frame) => isInstallOf(frame, move), this.#random.between(min, max));
  }

  #copied(move: number, slots: SlotRanges): void {
    const budget = this.#budgets.get(move);
    if (budget === undefined) return;
    if (budget.bursts > 0 && this.#random.chance(this.#trafficProbability)) {
      budget.bursts--;
      this.#soon(() => this.#options.targetSlots(slots, 'remove'));
    }
    if (budget.resets > 0 && this.#random.chance(this.#resetProbability)) {
      budget.resets--;
      this.#soon(() => this.#breakCopy(move, budget.source));
    }
    if (this.#random.chance(this.#transferProbability)) this.#soon(() => this.#transferController());
  }

  #soon(inject: () => void): void {
    this.#options.scheduler.after(this.#random.between(0, this.#random.pick([2, 10, 40])), inject);
  }

  #leaderOf(group: number): ReplicaView | undefined {
    return leaderOf(this.#options.leaders(), group);
  }

  #transferController(): void {
    const { scheduler, transferLeader } = this.#options;
    const driver = this.#leaderOf(0);
    if (driver === undefined || scheduler.nowMs < this.#nextTransferMs) return;
    this.#nextTransferMs = scheduler.nowMs + TRANSFER_INTERVAL_MS;
    transferLeader(driver);
  }

  #breakCopy(move: number, from: number): void {
    const { network, trace } = this.#options;
    const driver = this.#leaderOf(0)?.node;
    const source = this.#leaderOf(from)?.node;
    if (driver === undefined || source === undefined || driver === source) return;
    trace.add('nemesis', `resetting the connection from ${driver} to ${source} during the copy of move ${move}`);
    network.resetConnection(driver, source);
  }
}
