/** Creates all invariants of a run and connects them to the simulated cluster. Register new invariants here. */

import { SIM_EPOCH_MS, type SimScheduler } from '../../support/clock.js';
import { NO_NETWORK_FAULTS, type SimNetwork } from '../../support/network.js';
import type { SimEngine } from '../../support/sim-engine-handle.js';
import { ClusterView } from '../cluster/cluster-view.js';
import { newestMap } from '../cluster/newest-map.js';
import type { SimNode } from '../cluster/sim-node.js';
import type { Fault } from '../faults/catalog.js';
import { Books } from '../invariants/controller/accounting.js';
import { OldMaps } from '../invariants/controller/immutable-maps.js';
import { EpochsGrow } from '../invariants/controller/monotonic-epochs.js';
import { AskedOnce } from '../invariants/controller/proposed-once.js';
import { SettingsKept } from '../invariants/controller/settings-kept.js';
import { SlotsCovered } from '../invariants/controller/slots-covered.js';
import { overhearingCores } from '../invariants/core-listener.js';
import { AppliedIsDurable } from '../invariants/durability/applied-is-durable.js';
import { ForgottenIsDurable } from '../invariants/durability/compacted-is-durable.js';
import { DurableMajority } from '../invariants/durability/durable-majority.js';
import { StableIsDurable } from '../invariants/durability/stable-is-durable.js';
import { LeadersStepDown } from '../invariants/election/check-quorum.js';
import { ElectedByQuorum } from '../invariants/election/elected-by-quorum.js';
import { ElectionRestriction } from '../invariants/election/election-restriction.js';
import { ElectionSafety } from '../invariants/election/election-safety.js';
import { FullLeaders } from '../invariants/election/full-disk-step-down.js';
import { LaterTermsAreLearned } from '../invariants/election/higher-term-adopted.js';
import { LaterTermsAreTold } from '../invariants/election/higher-term-reported.js';
import { WorthyAreNotRefused } from '../invariants/election/pre-vote-granted.js';
import { RefusedCandidates } from '../invariants/election/rejected-candidate-restarts.js';
import { SlowLeaders } from '../invariants/election/slow-disk-step-down.js';
import { AgreedTime } from '../invariants/expiry/cluster-time-bound.js';
import { ExpiredKeys } from '../invariants/expiry/expired-keys.js';
import { StampsKeepTime } from '../invariants/expiry/timestamps-advance.js';
import { OneEffect } from '../invariants/idempotency/at-most-once.js';
import { UnknownStaysUnknown } from '../invariants/idempotency/forwarded-outcome.js';
import { RefusedForGood } from '../invariants/idempotency/rejection-is-final.js';
import { ChangesGoOn } from '../invariants/membership/conf-change-progress.js';
import { TrueAbsences } from '../invariants/membership/downtime-bound.js';
import { NoSecondBeginning } from '../invariants/membership/no-replica-resurrection.js';
import { OneChangeAtATime } from '../invariants/membership/one-change-at-a-time.js';
import { OutdatedReplicas } from '../invariants/membership/outdated-replicas.js';
import { Promotions } from '../invariants/membership/promotions.js';
import { ReplicaIds } from '../invariants/membership/replica-ids.js';
import { AnswersHaveAWay } from '../invariants/membership/reply-route.js';
import { SettledMembers } from '../invariants/membership/settled-members.js';
import { Verdicts } from '../invariants/migration/command-checker.js';
import { DeleteAfterInstall } from '../invariants/migration/delete-after-install.js';
import { KnownLeftovers } from '../invariants/migration/leftovers-tracked.js';
import { OwnMarks } from '../invariants/migration/local-change-cursor.js';
import { NoCopyWhileFrozen } from '../invariants/migration/no-copy-while-frozen.js';
import { OneOwner } from '../invariants/migration/one-owner.js';
import { ServedAfterRefusal } from '../invariants/migration/thaw-after-fence.js';
import { CompleteReads } from '../invariants/reads/complete-reads.js';
import { ConfirmedReads } from '../invariants/reads/confirmed-reads.js';
import { NoFresherThanHeard } from '../invariants/reads/heartbeat-staleness.js';
import { FreshStates } from '../invariants/reads/staleness-bound.js';
import { Watch } from '../invariants/replica-watcher.js';
import { LaggardsAreAsked } from '../invariants/replication/append-retried.js';
import { BoundedQueues, type QueueLimits } from '../invariants/replication/bounded-queues.js';
import { CommittedLog } from '../invariants/replication/committed-log.js';
import { EqualState } from '../invariants/replication/equal-state.js';
import { LeaderAppendOnly } from '../invariants/replication/leader-append-only.js';
import { LogMatching } from '../invariants/replication/log-matching.js';
import { ReserveIsUsed } from '../invariants/replication/log-reserve-limit.js';
import { ConfirmedIsHeld } from '../invariants/replication/match-index-held.js';
import { OwnTermCommits } from '../invariants/replication/own-term-commits.js';
import { CLOCK_RATE_OFF } from './cluster-shape.js';

/** Interval of the more expensive invariants. */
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

  /** Called after every event. */
  check(): void {
    const { failed, nodes, scheduler } = this.#options;
    const wrong = this.watch.check(scheduler.nowMs) ?? this.#epochs.check(nodes);
    if (wrong !== null) failed(wrong);
  }

  /** Checks that a process that resumes from a pause does not report its staleness from before the pause. */
  awoke(): void {
    const { failed, scheduler } = this.#options;
    const wrong = this.#fresh.check({ nowMs: scheduler.nowMs, replicas: this.cluster.replicas(), changed: [] });
    if (wrong !== null) failed(`${this.#fresh.name}: ${wrong}`);
  }

  /** Runs `play` with all method spies installed. */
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
   * How early a key may expire. Leaders stay close to the median of the nodes' clocks, but clocks with different rates
   * drift apart, and with samples from only two nodes the slower one wins.
   */
  expiryToleranceMs(): number {
    if (this.#options.faults.has('wall_jump')) return Number.POSITIVE_INFINITY;
    return 300 + this.#partedMs();
  }

  /** How far differing clock rates may have moved the clocks apart. */
  #partedMs(): number {
    return this.#options.faults.has('clock_rate') ? 2 * CLOCK_RATE_OFF * this.#options.scheduler.nowMs : 0;
  }
}
