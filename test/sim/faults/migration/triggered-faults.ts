/**
 * Faults triggered by the steps of a slot migration. A copy lasts only milliseconds, so randomly timed faults rarely
 * hit one.
 *
 *   migration_traffic    clients write, delete, read and list keys in the slots being copied
 *   controller_transfer  the controller changes leader, which must abort the import or find the installed round
 *   copy_reset           the connection on which the driver awaits the copy breaks, so it requests the copy again
 *   late_install         the Install arrives after the pause budget has run out
 */
import type { KvCommand, KvResult } from '../../../../src/kv/store/index.js';
import type { SlotRanges } from '../../../../src/shardctrl/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import type { SimRandom } from '../../../support/random.js';
import { isInstallOf } from '../../../support/rpc-frames.js';
import type { Trace } from '../../common/trace.js';
import { leaderOf, type ReplicaView } from '../../invariants/invariant.js';
import type { Fault } from '../catalog.js';

export type Haste = 'remove' | 'renew' | 'list' | 'lend';

export interface AmbushOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly random: SimRandom;
  readonly faults: ReadonlySet<Fault>;
  readonly leaders: () => readonly ReplicaView[];
  /** Transfers leadership to a random member. */
  readonly handOver: (view: ReplicaView) => void;
  /** Directs a burst of client traffic at these slots. */
  readonly hurry: (slots: SlotRanges, what: Haste) => void;
  readonly trace: Trace;
}

/** Limits per move. With more, it never finishes, or deleted keys are rewritten before a lost delete can show. */
const HASTES_MAX = 2;
const HANG_UPS_MAX = 2;

const LATE_INSTALLS_MAX = 2;
/** Install delays, chosen to exceed the short and the long `max_pause_ms` that the nemesis uses. */
const PAUSES_MS = [
  { least: 10, most: 400 },
  { least: 4_900, most: 9_000 },
] as const;

/** The faults still to be injected into one move. */
interface Victim {
  /** The source shard. */
  readonly source: number;
  hastes: number;
  hangUps: number;
  lateInstalls: number;
}

/** Minimum time between controller transfers, so that plans can still finish. */
const OUST_PAUSE_MS = 4_000;

export class Ambush {
  readonly #options: AmbushOptions;
  readonly #random: SimRandom;
  readonly #lists: SimRandom;
  readonly #loans: SimRandom;
  readonly #haste: number;
  readonly #oust: number;
  readonly #hangUp: number;
  readonly #lateInstall: number;
  readonly #victims = new Map<number, Victim>();
  #nextOustMs = 0;

  constructor(options: AmbushOptions) {
    this.#options = options;
    const { random, faults } = options;
    this.#random = random;
    this.#lists = random.fork('lists');
    this.#loans = random.fork('loans');
    const likelihood = (fault: Fault): number => (faults.has(fault) ? random.between(0.2, 0.9) : 0);
    this.#haste = likelihood('haste');
    this.#oust = likelihood('oust');
    this.#hangUp = likelihood('hang_up');
    this.#lateInstall = likelihood('late_install');
  }

  applied(command: KvCommand, answer: KvResult, group: number): void {
    const { hurry } = this.#options;
    if (answer.kind === 'ok' && command.kind === 'begin_export') {
      this.#victims.set(command.move, this.#victimOf(group));
      // These keys expire while the slots are frozen or just after they have moved.
      if (this.#loans.chance(this.#haste)) hurry(command.slots, 'lend');
    }
    if (answer.kind === 'frozen' && command.kind === 'freeze') {
      this.#frozen(command.move);
      // List while the slots change owner.
      if (this.#lists.chance(this.#haste)) this.#soon(() => hurry(command.slots, 'list'));
    }
    if (answer.kind === 'installed' && command.kind === 'install') this.#installed(command);
    // An empty page leaves no data behind that could go stale.
    if (answer.kind === 'ok' && command.kind === 'page' && command.records.length > 0)
      this.#copied(command.move, command.slots);
  }

  #installed({ slots, round }: Extract<KvCommand, { kind: 'install' }>): void {
    const { hurry, scheduler } = this.#options;
    // The destination now serves the slots, and the source has not learned that yet.
    if (this.#random.chance(this.#haste)) this.#soon(() => hurry(slots, 'renew'));
    if (round > 1 && this.#lists.chance(this.#oust)) scheduler.after(0, () => this.#oustDriver());
  }

  #victimOf(source: number): Victim {
    return {
      source,
      hastes: this.#random.int(1, HASTES_MAX),
      hangUps: this.#random.int(1, HANG_UPS_MAX),
      lateInstalls: LATE_INSTALLS_MAX,
    };
  }

  #frozen(move: number): void {
    const victim = this.#victims.get(move);
    if (victim === undefined || victim.lateInstalls === 0 || !this.#random.chance(this.#lateInstall)) return;
    victim.lateInstalls--;
    const { least, most } = this.#random.pick(PAUSES_MS);
    this.#options.trace.add('nemesis', `delaying Installs of move ${move}`);
    this.#options.network.delayRpc((frame) => isInstallOf(frame, move), this.#random.between(least, most));
  }

  #copied(move: number, slots: SlotRanges): void {
    const victim = this.#victims.get(move);
    if (victim === undefined) return;
    if (victim.hastes > 0 && this.#random.chance(this.#haste)) {
      victim.hastes--;
      this.#soon(() => this.#options.hurry(slots, 'remove'));
    }
    if (victim.hangUps > 0 && this.#random.chance(this.#hangUp)) {
      victim.hangUps--;
      this.#soon(() => this.#breakCopy(move, victim.source));
    }
    if (this.#random.chance(this.#oust)) this.#soon(() => this.#oustDriver());
  }

  #soon(strike: () => void): void {
    this.#options.scheduler.after(this.#random.between(0, this.#random.pick([2, 10, 40])), strike);
  }

  #leaderOf(group: number): ReplicaView | undefined {
    return leaderOf(this.#options.leaders(), group);
  }

  #oustDriver(): void {
    const { scheduler, handOver } = this.#options;
    const driver = this.#leaderOf(0);
    if (driver === undefined || scheduler.nowMs < this.#nextOustMs) return;
    this.#nextOustMs = scheduler.nowMs + OUST_PAUSE_MS;
    handOver(driver);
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
