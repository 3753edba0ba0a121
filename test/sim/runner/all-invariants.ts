/** Creates all invariants of a run and connects them to the simulated cluster. Register new invariants here. */

import { SIM_EPOCH_MS, type SimScheduler } from '../../support/clock.ts';
import type { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { NO_NETWORK_FAULTS, type SimNetwork } from '../../support/network.ts';
import { ClusterView } from '../cluster/cluster-view.ts';
import { newestMap } from '../cluster/newest-map.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import { MAX_CLOCK_DRIFT } from '../common/constants.ts';
import type { Fault } from '../faults/catalog.ts';
import { ControllerAccounting } from '../invariants/controller/accounting.ts';
import { FeatureLevels } from '../invariants/controller/feature-levels.ts';
import { ImmutableMaps } from '../invariants/controller/immutable-maps.ts';
import { MonotonicEpochs } from '../invariants/controller/monotonic-epochs.ts';
import { ProposedOnce } from '../invariants/controller/proposed-once.ts';
import { SettingsKept } from '../invariants/controller/settings-kept.ts';
import { SlotsCovered } from '../invariants/controller/slots-covered.ts';
import { VerificationResults } from '../invariants/controller/verification-results.ts';
import { withCoreListeners } from '../invariants/core-listener.ts';
import { AppliedIsDurable } from '../invariants/durability/applied-is-durable.ts';
import { CompactedIsDurable } from '../invariants/durability/compacted-is-durable.ts';
import { DurableMajority } from '../invariants/durability/durable-majority.ts';
import { StableIsDurable } from '../invariants/durability/stable-is-durable.ts';
import { CheckQuorum } from '../invariants/election/check-quorum.ts';
import { ElectedByQuorum } from '../invariants/election/elected-by-quorum.ts';
import { ElectionRestriction } from '../invariants/election/election-restriction.ts';
import { ElectionSafety } from '../invariants/election/election-safety.ts';
import { FullDiskStepDown } from '../invariants/election/full-disk-step-down.ts';
import { HigherTermAdopted } from '../invariants/election/higher-term-adopted.ts';
import { HigherTermReported } from '../invariants/election/higher-term-reported.ts';
import { PreVoteGranted } from '../invariants/election/pre-vote-granted.ts';
import { RejectedCandidateRestarts } from '../invariants/election/rejected-candidate-restarts.ts';
import { SlowDiskStepDown } from '../invariants/election/slow-disk-step-down.ts';
import { ExpiredKeys } from '../invariants/expiry/expired-keys.ts';
import { MiscountedDowntime } from '../invariants/expiry/miscounted-downtime.ts';
import { TtlNotShortened } from '../invariants/expiry/ttl-not-shortened.ts';
import { AtMostOnce } from '../invariants/idempotency/at-most-once.ts';
import { ForwardedOutcome } from '../invariants/idempotency/forwarded-outcome.ts';
import { RejectionIsFinal } from '../invariants/idempotency/rejection-is-final.ts';
import { StoredLogs } from '../invariants/logs/stored-logs.ts';
import { ConfChangeProgress } from '../invariants/membership/conf-change-progress.ts';
import { DowntimeBound } from '../invariants/membership/downtime-bound.ts';
import { FreshReplicaIds } from '../invariants/membership/fresh-replica-ids.ts';
import { GrowthKeepsTolerance } from '../invariants/membership/growth-keeps-tolerance.ts';
import { MoveLimits } from '../invariants/membership/move-limits.ts';
import { NoReplicaResurrection } from '../invariants/membership/no-replica-resurrection.ts';
import { OneChangeAtATime } from '../invariants/membership/one-change-at-a-time.ts';
import { OutdatedReplicas } from '../invariants/membership/outdated-replicas.ts';
import { Promotions } from '../invariants/membership/promotions.ts';
import { RemovalIsFinal } from '../invariants/membership/removal-is-final.ts';
import { RemovedBeforeDeleted } from '../invariants/membership/removed-before-deleted.ts';
import { ReplicaIds } from '../invariants/membership/replica-ids.ts';
import { ReplyRoute } from '../invariants/membership/reply-route.ts';
import { SettledMembers } from '../invariants/membership/settled-members.ts';
import { CommandChecker } from '../invariants/migration/command-checker.ts';
import { LocalChangeCursor } from '../invariants/migration/local-change-cursor.ts';
import { NoCopyWhileFrozen } from '../invariants/migration/no-copy-while-frozen.ts';
import { OneOwner } from '../invariants/migration/one-owner.ts';
import { ReleaseAfterInstall } from '../invariants/migration/release-after-install.ts';
import { SplitInheritance } from '../invariants/migration/split-inheritance.ts';
import { ThawAfterFence } from '../invariants/migration/thaw-after-fence.ts';
import { NoBlockingReads } from '../invariants/no-blocking-reads.ts';
import { NoFalseNegatives } from '../invariants/no-false-negatives.ts';
import { CompleteReads } from '../invariants/reads/complete-reads.ts';
import { ConfirmedReads } from '../invariants/reads/confirmed-reads.ts';
import { HeartbeatStaleness } from '../invariants/reads/heartbeat-staleness.ts';
import { StalenessBound } from '../invariants/reads/staleness-bound.ts';
import { ReplicaWatcher } from '../invariants/replica-watcher.ts';
import { AppendRetried } from '../invariants/replication/append-retried.ts';
import { BoundedQueues, type QueueLimits } from '../invariants/replication/bounded-queues.ts';
import { CommittedLog } from '../invariants/replication/committed-log.ts';
import { EqualState } from '../invariants/replication/equal-state.ts';
import { LeaderAppendOnly } from '../invariants/replication/leader-append-only.ts';
import { LogMatching } from '../invariants/replication/log-matching.ts';
import { MatchIndexHeld } from '../invariants/replication/match-index-held.ts';
import { OwnTermCommits } from '../invariants/replication/own-term-commits.ts';
import { AtomicCommit } from '../invariants/txn/atomic-commit.ts';
import { CommittedChanges } from '../invariants/watch/committed-changes.ts';
import { CoverageCounter } from './coverage.ts';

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
  readonly #storedLogs = new StoredLogs();
  readonly changes = new CommittedChanges((key, record) => {
    const violation = this.#storedLogs.changed(key, record);
    if (violation !== null) this.#options.failed(`stored logs: ${violation}`);
  });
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
