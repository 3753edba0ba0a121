/** All invariants of one run, and what each is shown of the simulated world. A new one is entered here. */

import { SIM_EPOCH_MS, type SimScheduler } from '../../support/clock.js';
import { NO_NETWORK_FAULTS, type SimNetwork } from '../../support/network.js';
import type { SimEngine } from '../../support/sim-engine-handle.js';
import { CLOCK_RATE_OFF } from '../cluster-shape.js';
import { ClusterView } from '../cluster-view.js';
import type { Fault } from '../faults.js';
import { newestMap } from '../newest-map.js';
import type { SimNode } from '../sim-node.js';
import { AgreedTime } from './agreed-time.js';
import { AnswersHaveAWay } from './answers-have-a-way.js';
import { AppliedIsDurable } from './applied-is-durable.js';
import { AskedOnce } from './asked-once.js';
import { Books } from './books.js';
import { BoundedQueues, type QueueLimits } from './bounded-queues.js';
import { ChangesGoOn } from './changes-go-on.js';
import { CommittedLog } from './committed-log.js';
import { CompleteReads } from './complete-reads.js';
import { ConfirmedIsHeld } from './confirmed-is-held.js';
import { ConfirmedReads } from './confirmed-reads.js';
import { overhearingCores } from './core-listener.js';
import { DeleteAfterInstall } from './delete-after-install.js';
import { DurableMajority } from './durable-majority.js';
import { ElectedByQuorum } from './elected-by-quorum.js';
import { ElectionRestriction } from './election-restriction.js';
import { ElectionSafety } from './election-safety.js';
import { EpochsGrow } from './epochs-grow.js';
import { EqualState } from './equal-state.js';
import { ExpiredKeys } from './expired-keys.js';
import { ForgottenIsDurable } from './forgotten-is-durable.js';
import { FreshStates } from './fresh-states.js';
import { FullLeaders } from './full-leaders.js';
import { KnownLeftovers } from './known-leftovers.js';
import { LaggardsAreAsked } from './laggards-are-asked.js';
import { LaterTermsAreLearned } from './later-terms-are-learned.js';
import { LaterTermsAreTold } from './later-terms-are-told.js';
import { LeaderAppendOnly } from './leader-append-only.js';
import { LeadersStepDown } from './leaders-step-down.js';
import { LogMatching } from './log-matching.js';
import { NoCopyWhileFrozen } from './no-copy-while-frozen.js';
import { NoFresherThanHeard } from './no-fresher-than-heard.js';
import { NoSecondBeginning } from './no-second-beginning.js';
import { OldMaps } from './old-maps.js';
import { OneChangeAtATime } from './one-change-at-a-time.js';
import { OneEffect } from './one-effect.js';
import { OneOwner } from './one-owner.js';
import { OutdatedReplicas } from './outdated-replicas.js';
import { OwnMarks } from './own-marks.js';
import { OwnTermCommits } from './own-term-commits.js';
import { Promotions } from './promotions.js';
import { RefusedCandidates } from './refused-candidates.js';
import { RefusedForGood } from './refused-for-good.js';
import { ReplicaIds } from './replica-ids.js';
import { ReserveIsUsed } from './reserve-is-used.js';
import { ServedAfterRefusal } from './served-after-refusal.js';
import { SettingsKept } from './settings-kept.js';
import { SettledMembers } from './settled-members.js';
import { SlotsCovered } from './slots-covered.js';
import { SlowLeaders } from './slow-leaders.js';
import { StableIsDurable } from './stable-is-durable.js';
import { StampsKeepTime } from './stamps-keep-time.js';
import { TrueAbsences } from './true-absences.js';
import { UnknownStaysUnknown } from './unknown-stays-unknown.js';
import { Verdicts } from './verdicts.js';
import { Watch } from './watch.js';
import { WorthyAreNotRefused } from './worthy-are-not-refused.js';

/** Invariants that cost more than a few comparisons are looked at this often. */
const SLOW_CHECK_MS = 100;

const CORE_RULES = [
  ConfirmedReads,
  ElectionRestriction,
  ElectedByQuorum,
  LaterTermsAreTold,
  OneChangeAtATime,
  RefusedCandidates,
  LaggardsAreAsked,
  LaterTermsAreLearned,
  WorthyAreNotRefused,
];

export interface InvariantsOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode[];
  readonly faults: ReadonlySet<Fault>;
  readonly limits: QueueLimits & { readonly catchUpLogBytes: number };
  readonly failed: (what: string) => void;
}

export class Invariants {
  readonly #options: InvariantsOptions;
  readonly cluster: ClusterView;
  readonly committed = new CommittedLog();
  readonly queues = new BoundedQueues(() => this.#options.limits);
  readonly oldMaps = new OldMaps();
  readonly #fullLeaders = new FullLeaders({
    full: (id) => this.cluster.node(id).full,
    reaches: (from, to) => this.cluster.reaches(from, to),
    asleep: (id) => this.cluster.node(id).paused,
  });
  readonly refused = new RefusedForGood((replica, reason) => {
    if (reason === 'disk_full') this.#fullLeaders.refused(replica);
  });
  readonly #settled = new SettledMembers((id, group, index) => this.cluster.node(id).knows(group, index));
  readonly #fresh = new FreshStates({
    asleep: (id) => this.cluster.node(id).paused,
    lateMs: () => this.#lateFramesMs(),
  });
  readonly #heard = new NoFresherThanHeard({
    nowMs: () => this.#options.scheduler.nowMs,
    keepsTime: (id) => !this.cluster.node(id).paused && this.cluster.node(id).sleptMs === 0,
  });
  readonly watch = new Watch({
    always: [
      new ElectionSafety(),
      new LeaderAppendOnly(),
      new OwnTermCommits(),
      this.committed,
      new DurableMajority((id, group, index, term) => this.cluster.node(id).holds(group, index, term)),
      new AppliedIsDurable((id, group, index, term) => this.cluster.node(id).holds(group, index, term)),
      new OneOwner(),
      new SlotsCovered(),
      this.oldMaps,
      new ReplicaIds(),
      this.#settled,
      new Promotions(),
      new KnownLeftovers(),
      this.queues,
    ],
    often: [
      new EqualState(),
      new LogMatching(),
      new StableIsDurable((id, group, index, term) => this.cluster.node(id).holds(group, index, term)),
      new ConfirmedIsHeld({
        forgetful: (id) => this.cluster.node(id).harm === 'old',
        lost: (id) => this.cluster.node(id).unreliable,
      }),
      new LeadersStepDown({
        reaches: (from, to) => this.cluster.reaches(from, to),
        asleep: (id) => this.cluster.node(id).paused,
        awakeSinceMs: (id) => this.cluster.node(id).clock?.awakeSinceMs ?? 0,
        lateMs: () => this.#lateFramesMs(),
      }),
      new SlowLeaders((id) => this.cluster.node(id).paused),
      new AgreedTime({
        trueMs: () => this.#trueMs(),
        clocksMs: () => this.#options.nodes.map(({ clock }) => clock?.wallMs() ?? null),
        driftMs: () => this.#partedMs(),
      }),
      this.#fullLeaders,
      this.refused,
      new ChangesGoOn(),
      new OutdatedReplicas({
        mapOf: (id) => this.cluster.node(id).node?.maps.map ?? null,
        reaches: (from, to) => this.cluster.reaches(from, to),
        isGone: (id) => this.cluster.gone().includes(id),
      }),
      new ForgottenIsDurable((replica, key) => (replica.engine as SimEngine).durable(key)),
      this.#fresh,
      this.#heard,
    ],
    oftenMs: SLOW_CHECK_MS,
  });
  readonly #books: Books = new Books({
    nowMs: () => this.#options.scheduler.nowMs,
    placeOf: (group, slot) => this.verdicts.placeOf(group, slot),
    isBlank: (group) => this.verdicts.isBlank(group),
    reclaims: (group) => this.#options.nodes.reduce((sum, node) => sum + node.reclaims(group), 0),
    unsettled: (group) => this.#settled.missing(group),
    failed: (what) => this.#options.failed(what),
    clocksDiffer: () => this.#options.faults.has('clock_rate'),
    sleptMs: () => this.#sleptMs(),
  });
  readonly verdicts: Verdicts = new Verdicts(
    (what) => this.#options.failed(what),
    [new OneEffect(), new DeleteAfterInstall(), new ServedAfterRefusal(), this.#books],
  );
  readonly #epochs = new EpochsGrow();

  constructor(options: InvariantsOptions) {
    this.#options = options;
    this.cluster = new ClusterView(options.nodes, options.network, this.watch);
  }

  /** After each step. */
  check(): void {
    const { failed, nodes, scheduler } = this.#options;
    const wrong = this.watch.check(scheduler.nowMs) ?? this.#epochs.check(nodes);
    if (wrong !== null) failed(wrong);
  }

  /** A process goes on after a pause: what it says then of how old its states are must not be of before. */
  awoke(): void {
    const { failed, scheduler } = this.#options;
    const wrong = this.#fresh.check({ nowMs: scheduler.nowMs, replicas: this.cluster.replicas(), changed: [] });
    if (wrong !== null) failed(`${this.#fresh.name}: ${wrong}`);
  }

  /** With all who stand in front of the product's methods. */
  during(play: () => Promise<void>): Promise<void> {
    const { failed } = this.#options;
    const rules = CORE_RULES.map((Rule) => new Rule(failed));
    const listeners = [
      new AskedOnce(failed),
      new OwnMarks(failed),
      new NoCopyWhileFrozen(failed),
      new ExpiredKeys(
        (machine) =>
          this.watch.replicas.find(({ replica }) => replica.machine === machine)?.replica.engine as
            | SimEngine
            | undefined,
        failed,
      ),
      new SettingsKept(failed),
      new UnknownStaysUnknown(failed),
      new AnswersHaveAWay(failed),
      new NoSecondBeginning(() => newestMap(this.#options.nodes), failed),
      new ReserveIsUsed(this.#options.limits.catchUpLogBytes, failed),
      new TrueAbsences(() => this.#options.scheduler.nowMs, failed),
      new StampsKeepTime({
        trueMs: () => this.#trueMs(),
        sleptMs: () => this.#sleptMs(),
        earlyMs: () => this.expiryToleranceMs(),
        failed,
      }),
      this.refused,
      this.#heard,
      this.#books,
      this.verdicts,
    ];
    const heard = listeners.reduce<() => Promise<void>>(
      (run, listener) => () => listener.during(run),
      () => overhearingCores([...rules, this.#heard], play),
    );
    const complete = new CompleteReads((group) => this.committed.last(group)?.index ?? 0, failed);
    return this.queues.countingReads(() => this.#options.scheduler.nowMs, failed, complete, heard);
  }

  #trueMs(): number {
    return SIM_EPOCH_MS + this.#options.scheduler.nowMs;
  }

  #sleptMs(): number {
    return this.#options.nodes.reduce((sum, node) => sum + node.sleptMs, 0);
  }

  #lateFramesMs(): number {
    return this.#options.faults.has('duplicate') || this.#options.faults.has('reorder')
      ? NO_NETWORK_FAULTS.reorderMs
      : 0;
  }

  /**
   * Leaders' clocks are at most half a second from the median of what the nodes last said (architecture decision 8). Where
   * rates differ they part more and more; and where only two of three nodes have been heard, the slower one is believed until the third
   * is (cluster-clock.ts).
   */
  expiryToleranceMs(): number {
    if (this.#options.faults.has('wall_jump')) return Number.POSITIVE_INFINITY;
    return 300 + this.#partedMs();
  }

  /** By how much clocks may have parted by their rates alone. */
  #partedMs(): number {
    return this.#options.faults.has('clock_rate') ? 2 * CLOCK_RATE_OFF * this.#options.scheduler.nowMs : 0;
  }
}
