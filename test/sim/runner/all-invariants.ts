/** Creates all invariants of a run and connects them to the simulated cluster. Register new invariants here. */

import { SIM_EPOCH_MS, type SimScheduler } from '../../support/clock.js';
import type { SimEngine } from '../../support/engine/sim-engine-handle.js';
import { NO_NETWORK_FAULTS, type SimNetwork } from '../../support/network.js';
import { ClusterView } from '../cluster/cluster-view.js';
import { newestMap } from '../cluster/newest-map.js';
import type { SimNode } from '../cluster/sim-node.js';
import { MAX_CLOCK_DRIFT } from '../common/constants.js';
import type { Fault } from '../faults/catalog.js';
import { ControllerAccounting } from '../invariants/controller/accounting.js';
import { FeatureLevels } from '../invariants/controller/feature-levels.js';
import { ImmutableMaps } from '../invariants/controller/immutable-maps.js';
import { MonotonicEpochs } from '../invariants/controller/monotonic-epochs.js';
import { ProposedOnce } from '../invariants/controller/proposed-once.js';
import { SettingsKept } from '../invariants/controller/settings-kept.js';
import { SlotsCovered } from '../invariants/controller/slots-covered.js';
import { VerificationResults } from '../invariants/controller/verification-results.js';
import { withCoreListeners } from '../invariants/core-listener.js';
import { AppliedIsDurable } from '../invariants/durability/applied-is-durable.js';
import { CompactedIsDurable } from '../invariants/durability/compacted-is-durable.js';
import { DurableMajority } from '../invariants/durability/durable-majority.js';
import { StableIsDurable } from '../invariants/durability/stable-is-durable.js';
import { CheckQuorum } from '../invariants/election/check-quorum.js';
import { ElectedByQuorum } from '../invariants/election/elected-by-quorum.js';
import { ElectionRestriction } from '../invariants/election/election-restriction.js';
import { ElectionSafety } from '../invariants/election/election-safety.js';
import { FullDiskStepDown } from '../invariants/election/full-disk-step-down.js';
import { HigherTermAdopted } from '../invariants/election/higher-term-adopted.js';
import { HigherTermReported } from '../invariants/election/higher-term-reported.js';
import { PreVoteGranted } from '../invariants/election/pre-vote-granted.js';
import { RejectedCandidateRestarts } from '../invariants/election/rejected-candidate-restarts.js';
import { SlowDiskStepDown } from '../invariants/election/slow-disk-step-down.js';
import { ExpiredKeys } from '../invariants/expiry/expired-keys.js';
import { MiscountedDowntime } from '../invariants/expiry/miscounted-downtime.js';
import { TtlNotShortened } from '../invariants/expiry/ttl-not-shortened.js';
import { AtMostOnce } from '../invariants/idempotency/at-most-once.js';
import { ForwardedOutcome } from '../invariants/idempotency/forwarded-outcome.js';
import { RejectionIsFinal } from '../invariants/idempotency/rejection-is-final.js';
import { ConfChangeProgress } from '../invariants/membership/conf-change-progress.js';
import { DowntimeBound } from '../invariants/membership/downtime-bound.js';
import { FreshReplicaIds } from '../invariants/membership/fresh-replica-ids.js';
import { GrowthKeepsTolerance } from '../invariants/membership/growth-keeps-tolerance.js';
import { MoveLimits } from '../invariants/membership/move-limits.js';
import { NoReplicaResurrection } from '../invariants/membership/no-replica-resurrection.js';
import { OneChangeAtATime } from '../invariants/membership/one-change-at-a-time.js';
import { OutdatedReplicas } from '../invariants/membership/outdated-replicas.js';
import { Promotions } from '../invariants/membership/promotions.js';
import { RemovalIsFinal } from '../invariants/membership/removal-is-final.js';
import { RemovedBeforeDeleted } from '../invariants/membership/removed-before-deleted.js';
import { ReplicaIds } from '../invariants/membership/replica-ids.js';
import { ReplyRoute } from '../invariants/membership/reply-route.js';
import { SettledMembers } from '../invariants/membership/settled-members.js';
import { CommandChecker } from '../invariants/migration/command-checker.js';
import { LocalChangeCursor } from '../invariants/migration/local-change-cursor.js';
import { NoCopyWhileFrozen } from '../invariants/migration/no-copy-while-frozen.js';
import { OneOwner } from '../invariants/migration/one-owner.js';
import { ReleaseAfterInstall } from '../invariants/migration/release-after-install.js';
import { SplitInheritance } from '../invariants/migration/split-inheritance.js';
import { ThawAfterFence } from '../invariants/migration/thaw-after-fence.js';
import { NoBlockingReads } from '../invariants/no-blocking-reads.js';
import { NoFalseNegatives } from '../invariants/no-false-negatives.js';
import { CompleteReads } from '../invariants/reads/complete-reads.js';
import { ConfirmedReads } from '../invariants/reads/confirmed-reads.js';
import { HeartbeatStaleness } from '../invariants/reads/heartbeat-staleness.js';
import { StalenessBound } from '../invariants/reads/staleness-bound.js';
import { ReplicaWatcher } from '../invariants/replica-watcher.js';
import { AppendRetried } from '../invariants/replication/append-retried.js';
import { BoundedQueues, type QueueLimits } from '../invariants/replication/bounded-queues.js';
import { CommittedLog } from '../invariants/replication/committed-log.js';
import { EqualState } from '../invariants/replication/equal-state.js';
import { LeaderAppendOnly } from '../invariants/replication/leader-append-only.js';
import { LogMatching } from '../invariants/replication/log-matching.js';
import { MatchIndexHeld } from '../invariants/replication/match-index-held.js';
import { OwnTermCommits } from '../invariants/replication/own-term-commits.js';
import { AtomicCommit } from '../invariants/txn/atomic-commit.js';
import { CommittedChanges } from '../invariants/watch/committed-changes.js';
import { CoverageCounter } from './coverage.js';

/** Interval of the more expensive invariants. */
const SLOW_CHECK_MS = 100;

const CORE_RULES = [
  ConfirmedReads,
  ElectionRestriction,
  ElectedByQuorum,
  HigherTermReported,
  OneChangeAtATime,
  RejectedCandidateRestarts,
  AppendRetried,
  HigherTermAdopted,
  PreVoteGranted,
];

export interface InvariantsOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode[];
  readonly faults: ReadonlySet<Fault>;
  readonly limits: QueueLimits;
  readonly failed: (what: string) => void;
}

export class Invariants {
  readonly #options: InvariantsOptions;
  readonly cluster: ClusterView;
  readonly committed = new CommittedLog();
  readonly changes = new CommittedChanges();
  readonly queues = new BoundedQueues(() => this.#options.limits);
  readonly immutableMaps = new ImmutableMaps();
  readonly coverage = new CoverageCounter();
  readonly #splits = new SplitInheritance();
  readonly #fullDisk = new FullDiskStepDown({
    full: (id) => this.cluster.node(id).full,
    reaches: (from, to) => this.cluster.reaches(from, to),
    isPaused: (id) => this.cluster.node(id).paused,
  });
  readonly rejections = new RejectionIsFinal((replica, reason) => {
    if (reason === 'disk_full') this.#fullDisk.onRejected(replica);
  });
  readonly #settled = new SettledMembers((id, group, index) => this.cluster.node(id).hasCommitted(group, index));
  readonly #staleness = new StalenessBound({
    isPaused: (id) => this.cluster.node(id).paused,
    lateMs: () => this.#lateFramesMs(),
  });
  readonly #heartbeatStaleness = new HeartbeatStaleness({
    nowMs: () => this.#options.scheduler.nowMs,
    keepsTime: (id) => !this.cluster.node(id).paused && this.cluster.node(id).sleptMs === 0,
  });
  readonly #downtime = new MiscountedDowntime();
  readonly #ttls = new TtlNotShortened({
    // Miscounted downtime counts as time that has passed, so it excuses only the TTLs from before the outage.
    trueMs: () => this.#trueMs() + this.#downtime.ms,
    earlyMs: () => this.#clockErrorMs(),
  });
  readonly watcher = new ReplicaWatcher({
    always: [
      new ElectionSafety(),
      new LeaderAppendOnly(),
      new OwnTermCommits(),
      this.committed,
      new DurableMajority((id, group, index, term) => this.cluster.node(id).holds(group, index, term)),
      new AppliedIsDurable((id, group, index, term) => this.cluster.node(id).holds(group, index, term)),
      new OneOwner(),
      this.#splits,
      new SlotsCovered(),
      new FeatureLevels((id) => this.cluster.node(id).minLevel),
      this.immutableMaps,
      new ReplicaIds(),
      new FreshReplicaIds(() => this.cluster.nodes),
      this.#settled,
      new Promotions(),
      this.queues,
      this.#ttls,
    ],
    periodic: [
      new EqualState(),
      new LogMatching(),
      new StableIsDurable((id, group, index, term) => this.cluster.node(id).holds(group, index, term)),
      new MatchIndexHeld({
        isRolledBack: (id) => this.cluster.node(id).diskFault === 'rolled_back',
        lost: (id) => this.cluster.node(id).unreliable,
      }),
      new CheckQuorum({
        reaches: (from, to, sinceMs) => this.cluster.reaches(from, to, sinceMs),
        isPaused: (id) => this.cluster.node(id).paused,
        awakeSinceMs: (id) => this.cluster.node(id).clock?.awakeSinceMs ?? 0,
        lateMs: () => this.#lateFramesMs(),
      }),
      new SlowDiskStepDown((id) => this.cluster.node(id).paused),
      this.#fullDisk,
      this.rejections,
      new ConfChangeProgress(),
      new RemovalIsFinal(() => newestMap(this.cluster.nodes)),
      new RemovedBeforeDeleted({
        isFull: (id) => this.cluster.node(id).full,
        hostOf: (id) => this.cluster.node(id).node?.host,
        isRetired: (group) => this.cluster.nodes.some(({ node }) => node?.maps.retired.includes(group)),
      }),
      new OutdatedReplicas({
        mapOf: (id) => this.cluster.node(id).node?.maps.map ?? null,
        reaches: (from, to) => this.cluster.reaches(from, to),
        isGone: (id) => this.cluster.removedNodes().includes(id),
      }),
      new CompactedIsDurable((replica, key) => (replica.engine as SimEngine).durable(key)),
      this.#staleness,
      this.#heartbeatStaleness,
    ],
    periodMs: SLOW_CHECK_MS,
  });
  readonly #accounting: ControllerAccounting = new ControllerAccounting({
    nowMs: () => this.#options.scheduler.nowMs,
    statusOf: (group, slot) => this.commandChecker.statusOf(group, slot),
    isEmpty: (group) => this.commandChecker.isEmpty(group),
    unsettled: (group) => this.#settled.missing(group),
    failed: (what) => this.#options.failed(what),
    clocksDiffer: () => this.#options.faults.has('clock_rate'),
    sleptMs: () => this.#sleptMs(),
  });
  readonly commandChecker: CommandChecker = new CommandChecker(
    (what) => this.#options.failed(what),
    [
      new AtMostOnce(),
      new AtomicCommit((group) => this.commandChecker.isEmpty(group)),
      new ReleaseAfterInstall(),
      new ThawAfterFence(),
      this.#splits,
      this.coverage,
      this.#accounting,
    ],
  );
  readonly #epochs = new MonotonicEpochs();

  constructor(options: InvariantsOptions) {
    this.#options = options;
    this.cluster = new ClusterView(options.nodes, options.network, this.watcher);
  }

  /** Called after every event. */
  check(): void {
    const { failed, nodes, scheduler } = this.#options;
    this.#downtime.observe(nodes, this.#trueMs());
    const violation = this.watcher.check(scheduler.nowMs) ?? this.#epochs.check(nodes);
    if (violation !== null) failed(violation);
  }

  /** Checks that a process that resumes from a pause does not report its staleness from before the pause. */
  resumed(): void {
    const { failed, scheduler } = this.#options;
    const violation = this.#staleness.check({ nowMs: scheduler.nowMs, replicas: this.cluster.replicas(), changed: [] });
    if (violation !== null) failed(`${this.#staleness.name}: ${violation}`);
  }

  /** Runs `play` with all method spies installed. */
  during(play: () => Promise<void>): Promise<void> {
    const { failed } = this.#options;
    const rules = CORE_RULES.map((Rule) => new Rule(failed));
    const rowsOf = (machine: unknown) =>
      this.watcher.replicas.find(({ replica }) => replica.machine === machine)?.replica.engine as SimEngine | undefined;
    const listeners = [
      new ProposedOnce(failed),
      new LocalChangeCursor(failed),
      new NoCopyWhileFrozen(failed),
      new ExpiredKeys(rowsOf, failed),
      new NoFalseNegatives(rowsOf, failed),
      new SettingsKept(failed),
      new VerificationResults(
        () => this.cluster.nodes.flatMap(({ id, diskFault }) => (diskFault === 'none' ? [] : id)),
        failed,
      ),
      new ForwardedOutcome(failed),
      new ReplyRoute(failed),
      new MoveLimits(failed),
      new GrowthKeepsTolerance(failed),
      new NoReplicaResurrection(() => newestMap(this.#options.nodes), failed),
      new DowntimeBound(() => this.#options.scheduler.nowMs, failed),
      this.#ttls,
      this.rejections,
      this.#heartbeatStaleness,
      this.#accounting,
      this.changes,
      this.commandChecker,
      new NoBlockingReads(failed),
    ];
    const observed = listeners.reduce<() => Promise<void>>(
      (run, listener) => () => listener.during(run),
      () => withCoreListeners([...rules, this.#heartbeatStaleness], play),
    );
    const complete = new CompleteReads((group) => this.committed.last(group)?.index ?? 0, failed);
    return this.queues.countingReads(() => this.#options.scheduler.nowMs, failed, complete, observed);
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

  /** How early a client may see a key expire. It does not know whether the key is older than an outage of all nodes. */
  expiryToleranceMs(): number {
    return this.#clockErrorMs() + this.#downtime.ms;
  }

  /** The nodes' copies of the cluster time differ a little, and a short suspend goes unnoticed until the next heartbeat. */
  #clockErrorMs(): number {
    return 300 + Math.min(this.#sleptMs(), 500) + this.#driftMs();
  }

  /** How far differing clock rates may have moved the clocks apart. */
  #driftMs(): number {
    return this.#options.faults.has('clock_rate') ? 2 * MAX_CLOCK_DRIFT * this.#options.scheduler.nowMs : 0;
  }
}
