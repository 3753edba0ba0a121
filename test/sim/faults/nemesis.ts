/**
 * Injects a seed's faults. Implements the simple ones (crashes, pauses, partitions, slot moves) and drives the others
 * with timers and cluster events. Labels passed to `fork` must stay as they are, or every seed changes.
 */

import type { KvCommand, KvResult } from '../../../src/kv/storage/store/index.ts';
import type { GroupId } from '../../../src/raft/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { SLOT_COUNT, type SlotRanges, slotOfKey } from '../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimNetwork } from '../../support/network.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import { newestMap } from '../cluster/newest-map.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import { MIN_MEMBERS, SHORT_PAUSE_MS } from '../common/constants.ts';
import { withSpies } from '../common/spy.ts';
import type { Trace } from '../common/trace.ts';
import type { ReplicaView } from '../invariants/invariant.ts';
import type { LeaderEvent } from '../invariants/replica-watcher.ts';
import type { TargetedTraffic } from '../workload/workload.ts';
import { FIXED_KEYS } from '../workload/workload.ts';
import { AutoBalance } from './admin/auto-balance.ts';
import { ConcurrentVerification } from './admin/concurrent-verification.ts';
import { DisableAutomation } from './admin/disable-automation.ts';
import { PendingCalls } from './admin/pending-calls.ts';
import { PlanControl } from './admin/plan-control.ts';
import { RandomReshards } from './admin/random-reshards.ts';
import { reverseSomething } from './admin/reversals.ts';
import { type Fault, losesData, networkFaults, TIMED_FAULTS } from './catalog.ts';
import { LostResponses } from './client/lost-responses.ts';
import { DiskNemesis } from './disk/disk-nemesis.ts';
import { LateSync } from './disk/late-sync.ts';
import { MidStepCrash } from './disk/mid-step-crash.ts';
import { InterruptedChange } from './membership/interrupted-change.ts';
import { JointPartition } from './membership/joint-partition.ts';
import { MembershipNemesis } from './membership/membership-nemesis.ts';
import { ControllerOutage } from './migration/controller-outage.ts';
import { InterruptedSplit } from './migration/interrupted-split.ts';
import { ReplayedSteps } from './migration/replayed-steps.ts';
import { RestartedLeader } from './migration/restarted-leader.ts';
import { TriggeredFaults } from './migration/triggered-faults.ts';
import { DeposedLeaderRead } from './raft/deposed-leader-read.ts';
import { IsolatedCandidate } from './raft/isolated-candidate.ts';
import { LeaderIsolation } from './raft/leader-isolation.ts';
import { MessageDrop } from './raft/message-drop.ts';
import { floodWithReads } from './raft/read-flood.ts';
import { SlowMember } from './raft/slow-member.ts';
import { SnapshotRace } from './raft/snapshot-race.ts';
import { InterruptedCommit } from './txn/interrupted-commit.ts';

export interface NemesisOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly http: SimHttp;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly faults: ReadonlySet<Fault>;
  /** The contended keys, whose slots are the interesting ones to move. */
  readonly keys: readonly string[];
  /** Directs a burst of client traffic at these slots. */
  readonly targetSlots: (slots: SlotRanges, what: TargetedTraffic) => void;
  readonly leaders: () => readonly ReplicaView[];
  /** Reads the keys (null: some keys in the slots) through this node only. */
  readonly readAt: (node: string, slots: SlotRanges, keys: readonly string[] | null) => void;
  /** Reads a key for a few seconds at the node where its value is corrupt. */
  readonly readCorrupt: (node: string, key: string) => void;
  /** Writes some keys in the slots through this node only. Resolves with the keys when done. */
  readonly writeAt: (node: string, slots: SlotRanges) => Promise<readonly string[]>;
  /** Writes some keys in the slots, avoiding these nodes. Resolves with the keys when done. */
  readonly writeElsewhere: (nodes: readonly string[], slots: SlotRanges) => Promise<readonly string[]>;
  /** Returns the last entry seen committed in the group. */
  readonly committed: (group: GroupId) => { readonly index: number; readonly term: number } | null;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
  /** Called when a paused process resumes, before it handles any event. */
  readonly resumed: () => void;
}

/** Error codes that admin calls may return during faults. */
const EXPECTED_ERRORS: ReadonlySet<string> = new Set([
  'conflict',
  'no_leader',
  'unavailable',
  'outcome_unknown',
  'plan_impossible',
]);

/** Minimum time between reshards, which are slow and would crowd out other faults. */
const RESHARD_INTERVAL_MS = 12_000;

/** Long enough for a shard to elect another leader and to compact its log. */
const MAX_ISOLATION_MS = 6_000;

const ADMIN_TIMEOUT_MS = 5_000;
/** Probability that creating an engine fails in runs with `disk_full`. */
const ENGINE_FAILURE_RATE = 0.3;

/** Mean intervals. Long-running faults are spaced out so that others see a healthy network and disks in between. */
const LATE_SYNC_INTERVAL_MS = 12_000;
const PLAN_CONTROL_INTERVAL_MS = 2_000;
const REVERSAL_INTERVAL_MS = 1_500;
const SNAPSHOT_RACE_INTERVAL_MS = 8_000;
const MEMBERSHIP_INTERVAL_MS = 4_000;
const VERIFY_INTERVAL_MS = 5_000;
const ADDRESS_CHANGE_INTERVAL_MS = 10_000;
const WIPE_INTERVAL_MS = 5_000;
const STOP_INTERVAL_MS = 5_000;
const ENGINE_FAILURE_INTERVAL_MS = 8_000;
const MID_STEP_INTERVAL_MS = 3_000;
const ROLLBACK_INTERVAL_MS = 6_000;
const READ_FLOOD_INTERVAL_MS = 10_000;
const PLAN_OPTIONS_INTERVAL_MS = 6_000;
const SPLIT_INTERVAL_MS = 3_000;
const TXN_INTERRUPTION_INTERVAL_MS = 3_000;
const ISOLATED_CANDIDATE_INTERVAL_MS = 8_000;
const DEPOSED_READ_INTERVAL_MS = 5_000;
const MESSAGE_DROP_INTERVAL_MS = 6_000;
const SLOW_MEMBER_INTERVAL_MS = 8_000;
const BALANCE_INTERVAL_MS = 3_000;
const HOT_READ_INTERVAL_MS = 1_000;

/** Enough for a slow disk or a leader change, so a plan with this pause budget must not fail. */
const LONG_PAUSE_MS = 5_000;
/** Short budgets cause imports to be aborted and restarted on top of their leftovers. */
const PAUSES_MS = [LONG_PAUSE_MS, LONG_PAUSE_MS, 10, 40, SHORT_PAUSE_MS] as const;
/** No disk is this fast, so these plans must fail instead of retrying forever. */
const IMPOSSIBLE_PAUSES_MS = [1] as const;

/** Returns a slot range that contains some of the keys that every list must return. */
function listedRange(random: SeededRandom): string {
  const first = slotOfKey(Buffer.from(random.pick(FIXED_KEYS)));
  return `${first}-${Math.min(SLOT_COUNT - 1, first + random.int(0, 1_000))}`;
}

/** With spare nodes, a plan also moves the replicas of a shard that it has split off. */
function changesMembers({ faults, nodes }: NemesisOptions): boolean {
  const reshards = faults.has('reshard') || faults.has('plan_options') || faults.has('splits');
  return faults.has('membership') || faults.has('auto_balance') || (reshards && nodes.length > MIN_MEMBERS);
}

type PlanResult = { ok: true; value: { id: string } } | { ok: false; error: { code: string; detail: string } };

export class Nemesis {
  readonly #options: NemesisOptions;
  readonly #random: SeededRandom;
  readonly #intervalMs: number;
  readonly #moveIntervalMs: number;
  readonly #pausesMs: readonly number[];
  readonly #ranges: readonly string[];
  readonly #leaderIsolation: LeaderIsolation;
  readonly #slowMember: SlowMember;
  readonly #triggered: TriggeredFaults;
  readonly #interruptedChange: InterruptedChange;
  readonly #interruptedSplit: InterruptedSplit;
  readonly #interruptedCommit: InterruptedCommit;
  readonly #disks: DiskNemesis;
  readonly #deposedRead: DeposedLeaderRead;
  readonly #outage: ControllerOutage;
  readonly #restartedLeader: RestartedLeader;
  readonly #lostResponses: LostResponses;
  readonly #verification: ConcurrentVerification;
  readonly #replayedSteps: ReplayedSteps;
  readonly #lateSync: LateSync;
  readonly #snapshotRace: SnapshotRace;
  readonly #planControl: PlanControl;
  readonly #membership: MembershipNemesis;
  readonly #midStep: MidStepCrash;
  readonly #messageDrop: MessageDrop;
  readonly #randomReshards: RandomReshards;
  readonly #jointPartition: JointPartition;
  readonly #autoBalance: AutoBalance;
  readonly #isolatedCandidate: IsolatedCandidate;
  readonly #disableAutomation: DisableAutomation;
  readonly #calls: PendingCalls;
  readonly #timedFaults: readonly Fault[];
  #lastReshardMs = Number.NEGATIVE_INFINITY;
  #active = true;

  constructor(options: NemesisOptions) {
    this.#options = options;
    const random = options.random.fork('nemesis');
    this.#random = random;
    this.#calls = new PendingCalls(options.scheduler);
    this.#intervalMs = random.between(800, 6_000);
    this.#moveIntervalMs = random.between(100, 1_500);
    this.#pausesMs = options.random.fork('pauses').chance(0.15) ? IMPOSSIBLE_PAUSES_MS : PAUSES_MS;
    this.#ranges = this.#drawRanges();
    this.#leaderIsolation = new LeaderIsolation({
      ...options,
      random: random.fork('coup'),
      writeAt: (node, shard) => options.writeAt(node, this.#slotsOf(shard)),
      quickRestart: (node) => this.#quickRestart(node),
    });
    this.#triggered = new TriggeredFaults({
      ...options,
      random: random.fork('ambush'),
      transferLeader: (view) => this.#transferLeader(view),
    });
    this.#interruptedChange = new InterruptedChange({
      ...options,
      random: random.fork('change ambush'),
      transferLeader: (view, to) => this.#transferLeader(view, to),
      quickRestart: (view) => this.#quickRestart(this.#node(view.node)),
    });
    const interruptions = {
      ...options,
      transferLeader: (view: ReplicaView) => this.#transferLeader(view),
      quickRestart: (node: SimNode) => this.#quickRestart(node),
      isolate: (node: SimNode) => this.#isolate(node),
      isActive: () => this.#active,
    };
    this.#interruptedSplit = new InterruptedSplit({
      ...interruptions,
      random: random.fork('splits'),
      cancelPlan: () => this.#planControl.cancel(),
    });
    this.#interruptedCommit = new InterruptedCommit({ ...interruptions, random: random.fork('two-phase commit') });
    this.#timedFaults = TIMED_FAULTS.filter((fault) => options.faults.has(fault));
    this.#disks = new DiskNemesis({
      ...options,
      random: random.fork('disks'),
      membersChange: changesMembers(options),
      replacesDisks: options.faults.has('disk_replacement'),
      restartWithin: (node, limitMs) => this.#restartWithin(node, limitMs),
    });
    this.#deposedRead = new DeposedLeaderRead({
      ...options,
      random: random.fork('doubt'),
      readAt: (node, shard, keys) => options.readAt(node, this.#slotsOf(shard), keys),
      writeElsewhere: (nodes, shard) => options.writeElsewhere(nodes, this.#slotsOf(shard)),
      transferLeader: (view, to) => this.#transferLeader(view, to),
    });
    this.#outage = new ControllerOutage({
      ...options,
      random: random.fork('headless'),
      leaders: () => options.leaders().filter((view) => !this.#node(view.node).paused),
    });
    this.#restartedLeader = new RestartedLeader({
      ...options,
      random: random.fork('heirs'),
      quickRestart: (node) => this.#quickRestart(this.#node(node)),
      transferLeader: (view, to) => this.#transferLeader(view, to),
    });
    this.#lostResponses = new LostResponses({
      ...options,
      random: random.fork('lost answers'),
      remove: (slots) => options.targetSlots(slots, 'remove'),
    });
    this.#verification = new ConcurrentVerification({
      ...options,
      random: random.fork('auditor'),
      write: (slots) => options.targetSlots(slots, 'rewrite'),
    });
    this.#messageDrop = new MessageDrop({
      ...options,
      random: random.fork('muffle'),
      writeAt: (node, shard) => void options.writeAt(node, this.#slotsOf(shard)),
      writeElsewhere: (nodes, shard) => void options.writeElsewhere(nodes, this.#slotsOf(shard)),
      crash: (node) => this.#crash([this.#node(node)], 'power-cut'),
    });
    this.#jointPartition = new JointPartition({
      ...options,
      random: random.fork('rift'),
      pause: (node) => this.#halt(this.#node(node)),
      readAt: (node, shard, keys) => options.readAt(node, this.#slotsOf(shard), keys),
      writeAt: (node, shard) => options.writeAt(node, this.#slotsOf(shard)),
    });
    this.#replayedSteps = new ReplayedSteps({ ...options, random: random.fork('late steps') });
    this.#lateSync = new LateSync({
      ...options,
      random: random.fork('late sync'),
      powerCut: (node) => this.#crash([node], 'power-cut'),
    });
    this.#snapshotRace = new SnapshotRace({ ...options, random: random.fork('snapshot race') });
    this.#slowMember = new SlowMember({ ...options, random: random.fork('slow member') });
    this.#planControl = new PlanControl({ ...options, random: random.fork('operator') });
    this.#membership = new MembershipNemesis({
      ...options,
      random: random.fork('roster'),
      losesData: losesData(options.faults),
      restart: (node) => node.start(),
    });
    this.#randomReshards = new RandomReshards({
      ...options,
      random: random.fork('plan options'),
      calls: this.#calls,
      pausesMs: [null, ...this.#pausesMs],
      losesData: losesData(options.faults),
      slowDisks: options.faults.has('slow_disk') || options.faults.has('slow_member'),
    });
    this.#autoBalance = new AutoBalance({ ...options, random: random.fork('auto balance'), calls: this.#calls });
    this.#isolatedCandidate = new IsolatedCandidate({ ...options, random: random.fork('stillborn') });
    this.#disableAutomation = new DisableAutomation({ ...options, random: random.fork('switch off') });
    this.#midStep = new MidStepCrash({
      ...options,
      random: random.fork('mid step'),
      restart: (node) => node.start(),
    });
    const { faults, network, http } = options;
    network.setFaults(networkFaults(faults, random));
    http.faults.loss = faults.has('client_loss') ? random.between(0.01, 0.2) : 0;
    http.faults.delayMaxMs = faults.has('slow_network') ? 30 : 3;
    http.faults.late = faults.has('late_request') ? random.fork('late requests').between(0.01, 0.1) : 0;
  }

  /** Injects faults while `run` is pending. Call `recover` afterwards. */
  during(run: () => Promise<unknown>): Promise<unknown> {
    this.#start();
    return withSpies(run, this.#interruptedCommit.spies());
  }

  #start(): void {
    if (this.#timedFaults.length > 0) this.#repeat(this.#intervalMs, () => this.#inject());
    const { faults, nodes } = this.#options;
    if (faults.has('disk_full')) for (const node of nodes) node.engineFailureRate = ENGINE_FAILURE_RATE;
    if (faults.has('slot_moves')) this.#repeat(this.#moveIntervalMs, () => this.#moveSlots());
    if (faults.has('leader_transfer')) this.#repeat(2_000, () => this.#transfer());
    if (faults.has('leader_isolation')) this.#repeat(2 * this.#intervalMs, () => this.#leaderIsolation.begin());
    if (faults.has('deposed_leader_read')) this.#repeat(DEPOSED_READ_INTERVAL_MS, () => this.#deposedRead.begin());
    if (faults.has('message_drop')) this.#repeat(MESSAGE_DROP_INTERVAL_MS, () => this.#messageDrop.begin());
    if (faults.has('isolated_candidate'))
      this.#repeat(ISOLATED_CANDIDATE_INTERVAL_MS, () => this.#isolatedCandidate.begin());
    if (faults.has('late_sync')) this.#repeat(LATE_SYNC_INTERVAL_MS, () => this.#lateSync.begin());
    if (faults.has('membership')) this.#repeat(MEMBERSHIP_INTERVAL_MS, () => this.#membership.begin());
    if (faults.has('verify')) this.#repeat(VERIFY_INTERVAL_MS, () => this.#verification.begin());
    if (faults.has('scheduled_verify')) this.#repeat(VERIFY_INTERVAL_MS, () => this.#verification.changeSchedule());
    if (faults.has('engine_failure'))
      this.#repeat(ENGINE_FAILURE_INTERVAL_MS, () => this.#anyNode().failEngine(this.#random));
    if (faults.has('address_change')) this.#repeat(ADDRESS_CHANGE_INTERVAL_MS, () => this.#relocate());
    if (faults.has('graceful_stop')) this.#repeat(STOP_INTERVAL_MS, () => this.#stop(this.#anyNode()));
    if (faults.has('plan_control')) this.#repeat(PLAN_CONTROL_INTERVAL_MS, () => this.#planControl.begin());
    if (faults.has('snapshot_race')) this.#repeat(SNAPSHOT_RACE_INTERVAL_MS, () => this.#snapshotRace.begin());
    if (faults.has('disk_rollback'))
      this.#repeat(ROLLBACK_INTERVAL_MS, () => this.#disks.inject('disk_rollback', this.#follower()));
    if (faults.has('disk_replacement'))
      this.#repeat(WIPE_INTERVAL_MS, () => this.#disks.inject('wipe', this.#anyNode()));
    if (faults.has('read_flood'))
      this.#repeat(READ_FLOOD_INTERVAL_MS, () => floodWithReads(this.#anyNode(), this.#random, this.#options.trace));
    if (faults.has('mid_step_crash')) this.#repeat(MID_STEP_INTERVAL_MS, () => this.#midStep.inject(this.#anyNode()));
    if (faults.has('plan_options')) this.#repeat(PLAN_OPTIONS_INTERVAL_MS, () => this.#randomReshards.begin());
    if (faults.has('reversal')) {
      const options = { ...this.#options, random: this.#random.fork('reversals'), calls: this.#calls };
      this.#repeat(REVERSAL_INTERVAL_MS, () => reverseSomething(options));
    }
    if (faults.has('splits')) this.#repeat(SPLIT_INTERVAL_MS, () => this.#randomReshards.splitOrMerge());
    if (faults.has('txn_interruption'))
      this.#repeat(TXN_INTERRUPTION_INTERVAL_MS, () => this.#interruptedCommit.begin());
    if (faults.has('slow_member')) this.#repeat(SLOW_MEMBER_INTERVAL_MS, () => this.#slowMember.begin(this.#anyNode()));
    if (faults.has('auto_balance')) {
      this.#repeat(BALANCE_INTERVAL_MS, () => this.#autoBalance.begin());
      this.#repeat(HOT_READ_INTERVAL_MS, () => this.#autoBalance.readHotKeys());
    }
  }

  /** True once no admin call in flight and no automatic operation can start new work. */
  get isQuiescent(): boolean {
    if (this.#disks.replacement.pending) return false;
    return this.#calls.none && (!this.#usesAutomation || this.#disableAutomation.finished);
  }

  /** True if this run may have enabled automatic work that must be switched off at the end. */
  get #usesAutomation(): boolean {
    const { faults } = this.#options;
    return faults.has('auto_balance') || faults.has('membership_disk_loss') || faults.has('scheduled_verify');
  }

  /** The network has a single Raft filter, so TimeoutNow is only dropped if no other fault needs it. */
  get #dropsTimeoutNow(): boolean {
    const { faults } = this.#options;
    return (
      faults.has('membership') &&
      !faults.has('message_drop') &&
      !faults.has('controller_outage') &&
      !faults.has('joint_partition')
    );
  }

  /** Passes a Raft event to the faults that it may trigger. */
  onRaftEvent(view: ReplicaView, what: LeaderEvent): void {
    if (!this.#active) return;
    if (what === 'campaigns') {
      this.#isolatedCandidate.campaigns(view);
      this.#deposedRead.campaigns(view);
    } else if (what === 'reconfigured') {
      if (this.#options.faults.has('message_drop')) this.#messageDrop.reconfigured(view);
      if (this.#options.faults.has('joint_partition')) this.#jointPartition.reconfigured(view);
      if (this.#dropsTimeoutNow) this.#interruptedChange.reconfigured(view);
      if (this.#options.faults.has('membership')) this.#membership.reconfigured(view);
    } else if (what === 'elected') {
      this.#leaderIsolation.elected(view);
      this.#lateSync.elected(view);
    } else {
      this.#leaderIsolation.committed(view);
      this.#snapshotRace.committed(view);
      this.#interruptedChange.committed(view);
      this.#deposedRead.committed(view);
      this.#jointPartition.committed(view);
    }
  }

  /** Passes a shard command to the faults that it may trigger. Called when the first replica applies it. */
  applied(command: KvCommand, result: KvResult, group: number): void {
    if (!this.#active) return;
    this.#triggered.applied(command, result, group);
    this.#interruptedSplit.applied(command, result, group);
    this.#interruptedCommit.applied(command, group);
    this.#replayedSteps.applied(command, result, group);
    if (this.#options.faults.has('controller_outage')) this.#outage.applied(command, result, group);
    if (this.#options.faults.has('restarted_leader')) this.#restartedLeader.applied(command, result, group);
    if (this.#options.faults.has('membership') && command.kind === 'release') this.#membership.released(group);
    if (this.#options.faults.has('lost_response')) this.#lostResponses.applied(command, result, group);
  }

  #repeat(intervalMs: number, inject: () => void): void {
    if (!this.#active) return;
    this.#options.scheduler.after(this.#random.between(0.2, 1.8) * intervalMs, () => {
      if (!this.#active) return;
      inject();
      this.#repeat(intervalMs, inject);
    });
  }

  #inject(): void {
    const what = this.#random.pick(this.#timedFaults);
    const node = this.#random.pick(this.#options.nodes);
    switch (what) {
      case 'kill':
        return this.#crash([node], 'kill');
      case 'power_cut':
        return this.#crash([node], 'power-cut');
      case 'all_down':
        return this.#crash(this.#options.nodes, this.#random.chance(0.3) ? 'kill' : 'power-cut');
      case 'quick_restart':
        return this.#quickRestart(node);
      case 'pause':
        return this.#pause(node);
      case 'partition':
      case 'one_way':
      case 'bridge':
        return this.#partition(what);
      case 'wall_jump':
        return this.#jumpWall(node);
      case 'reshard':
        return this.#reshard(node);
      case 'disk_stall':
      case 'disk_full':
      case 'sync_failure':
      case 'corruption':
      case 'wipe':
        return this.#disks.inject(what, this.#random.chance(0.5) ? this.#leaderOr(node) : node);
      default:
      // The other faults are not in TIMED_FAULTS.
    }
  }

  #transfer(): void {
    const views = this.#options.leaders();
    if (views.length > 0) this.#transferLeader(this.#random.pick(views));
  }

  #transferLeader({ node, group, replica }: ReplicaView, to = this.#random.pick(replica.members).node): void {
    this.#options.trace.add('nemesis', `request to ${node}: transfer group ${group} to ${to}`);
    this.#node(node).clock?.run(() => replica.transferLeader(to));
  }

  #node(id: string): SimNode {
    return this.#options.nodes.find((node) => node.id === id)!;
  }

  #crash(nodes: readonly SimNode[], kind: 'kill' | 'power-cut'): void {
    for (const node of nodes) {
      node.crash(kind);
      this.#restartWithin(node, 5_000);
    }
  }

  /** Stops a node gracefully and restarts it, as in an upgrade. */
  #stop(node: SimNode): void {
    node.stop(() => this.#restartWithin(node, 2_000));
  }

  /** Restarts one node or all nodes with new addresses, as happens to containers. */
  #relocate(): void {
    const nodes = this.#random.chance(0.3) ? this.#options.nodes : [this.#random.pick(this.#options.nodes)];
    for (const node of nodes) node.relocate();
    for (const node of nodes) this.#restartWithin(node, 5_000);
    // A replacement's configuration must name a running node, so the operator restarts it with the new addresses.
    this.#crash(
      this.#options.nodes.filter(({ isStranded }) => isStranded),
      'kill',
    );
  }

  /** Restarts a node before its peers notice, with their messages still in flight. */
  #quickRestart(node: SimNode): void {
    node.crash(this.#random.chance(0.5) ? 'kill' : 'power-cut');
    this.#restartWithin(node, this.#random.pick([5, 50, 500]));
  }

  #isolate({ id }: SimNode): void {
    const { network, nodes, scheduler, trace } = this.#options;
    trace.add('nemesis', `isolating ${id}`);
    network.isolate(id, nodes);
    scheduler.after(this.#random.between(200, MAX_ISOLATION_MS), () => network.heal());
  }

  #restartWithin(node: SimNode, limitMs: number): void {
    this.#options.scheduler.after(this.#random.between(1, limitMs), () => node.start());
  }

  /** Called when a process exits on its own. */
  ended(node: SimNode): void {
    this.#disks.ended(node);
  }

  /** Usually returns a node that leads a group, otherwise `node`. */
  #leaderOr(node: SimNode): SimNode {
    const leaders = this.#options.leaders();
    if (leaders.length === 0 || this.#random.chance(0.3)) return node;
    const { node: id } = this.#random.pick(leaders);
    return this.#options.nodes.find((candidate) => candidate.id === id) ?? node;
  }

  /** Usually returns the node with the fewest leaderships, since only a surviving leader can detect a rollback. */
  #follower(): SimNode {
    const led = (node: SimNode): number => this.#options.leaders().filter((view) => view.node === node.id).length;
    const nodes = this.#random.shuffle(this.#options.nodes);
    return this.#random.chance(0.3)
      ? nodes[0]!
      : nodes.reduce((least, node) => (led(node) < led(least) ? node : least));
  }

  #slotsOf(shard: number): SlotRanges {
    return newestMap(this.#options.nodes)?.shards.find(({ id }) => id === shard)?.slots ?? [];
  }

  #anyNode(): SimNode {
    const node = this.#random.pick(this.#options.nodes);
    return this.#random.chance(0.5) ? this.#leaderOr(node) : node;
  }

  #pause(node: SimNode): void {
    const { network, nodes, scheduler, trace } = this.#options;
    const paused = this.#leaderOr(node);
    const clock = paused.clock;
    if (clock === null) return;
    const pauseMs = this.#random.between(50, 4_000);
    // Some nodes resume while still isolated, as after a virtual machine migration.
    const isolatedMs = this.#random.chance(0.5) ? this.#random.between(0, 2_000) : null;
    // A host suspend also stops the monotonic clock.
    const suspends = this.#random.chance(0.3);
    trace.add(
      'nemesis',
      `${suspends ? 'suspending' : 'pausing'}${isolatedMs === null ? '' : ' and isolating'} ${paused.id}`,
    );
    if (suspends) clock.suspend();
    else clock.pause();
    scheduler.after(pauseMs, () => {
      clock.resume();
      this.#options.resumed();
    });
    if (isolatedMs === null) return;
    network.isolate(paused.id, nodes);
    scheduler.after(pauseMs + isolatedMs, () => network.heal());
  }

  /** Skips suspended hosts: setting their clock back would make the suspend undetectable. */
  #jumpWall({ id, clock }: SimNode): void {
    const byMs = this.#random.between(-20_000, 20_000);
    if (clock === null || clock.asleep) return;
    this.#options.trace.add('nemesis', `wall clock of ${id} jumps by ${(byMs / 1_000).toFixed(1)} s`);
    clock.jumpWall(byMs);
  }

  /** Pauses a process and returns a function that resumes it. */
  #halt({ clock }: SimNode): () => void {
    clock?.pause();
    return () => clock?.resume();
  }

  #partition(how: 'partition' | 'one_way' | 'bridge'): void {
    const { network, scheduler, trace } = this.#options;
    const first = this.#leaderOr(this.#random.pick(this.#options.nodes)).id;
    const others = this.#options.nodes.flatMap(({ id }) => (id === first ? [] : [id]));
    const ids = [first, ...this.#random.shuffle(others)];
    const cut = this.#random.chance(0.5) ? 1 : this.#random.int(1, ids.length - 1);
    trace.add('nemesis', `${how} of ${ids.slice(0, cut)} from ${ids.slice(cut)}`);
    if (how === 'partition') network.split(ids.slice(0, cut), ids.slice(cut));
    else if (how === 'bridge') network.bridge(ids[0]!, ids.slice(1, 2), ids.slice(2));
    else for (const a of ids.slice(0, cut)) for (const b of ids.slice(cut)) network.partition(a, b, true);
    scheduler.after(this.#random.between(200, 6_000), () => {
      trace.add('nemesis', 'partitions heal');
      network.heal();
    });
  }

  /**
   * Draws a few ranges to move back and forth. The first contains a contended key. Others may be idle, since a replayed
   * message is most likely to be accepted where nothing has changed.
   */
  #drawRanges(): readonly string[] {
    const random = this.#random;
    const ranges = Array.from({ length: random.int(1, 3) }, (_, i) => {
      const contended = i === 0 || random.chance(0.3);
      const middle = contended
        ? slotOfKey(Buffer.from(random.pick(this.#options.keys)))
        : random.int(0, SLOT_COUNT - 1);
      const [before, after] = [random.int(0, 20), random.int(0, 20)];
      return `${Math.max(0, middle - before)}-${Math.min(SLOT_COUNT - 1, middle + after)}`;
    });
    const listed = this.#options.random.fork('listed ranges');
    return listed.chance(0.4) ? [...ranges, listedRange(listed)] : ranges;
  }

  #moveSlots(): void {
    const node = this.#random.pick(this.#options.nodes);
    const map = node.node?.maps.map;
    const admin = node.node?.admin;
    if (map === null || map === undefined || admin === undefined) return;
    const slots = this.#random.pick(this.#ranges);
    const first = Number.parseInt(slots, 10);
    // Mostly use the same two shards, because slots that return to a shard are vulnerable to old messages.
    const near = this.#random.chance(0.7) ? map.shards.slice(0, 2) : map.shards;
    const others = near.filter((shard) => !shard.slots.some(([from, to]) => from <= first && first <= to));
    if (others.length === 0) return;
    const to = `s${this.#random.pick(others).id}`;
    // Short pause budgets produce abandoned rounds, whose steps can be replayed.
    const maxPauseMs = this.#options.faults.has('replayed_step') ? this.#random.pick(this.#pausesMs) : LONG_PAUSE_MS;
    this.#options.trace.add('nemesis', `request to ${node.id}: move ${slots} to ${to}`);
    node.clock?.run(() => {
      const call = admin.move({ slots, to, dry_run: false, max_pause_ms: maxPauseMs }, ADMIN_TIMEOUT_MS);
      void this.#calls.track(call, ADMIN_TIMEOUT_MS).then((result) => {
        // `not_found` is legitimate if the destination has been retired in the meantime.
        const gone = node.node?.maps.map?.shards.every((shard) => `s${shard.id}` !== to) ?? true;
        this.#checkPlanResult(result, gone ? 'not_found' : null);
      });
    });
  }

  #reshard(node: SimNode): void {
    const { scheduler, trace } = this.#options;
    const admin = node.node?.admin;
    if (admin === undefined || scheduler.nowMs - this.#lastReshardMs < RESHARD_INTERVAL_MS) return;
    this.#lastReshardMs = scheduler.nowMs;
    const known = node.node?.maps.map?.shards ?? [];
    const owners = known.filter(({ slots }) => slots.length > 0).length;
    // Usually remove the empty shards that a cancelled plan left behind.
    const shards = owners > 0 && owners < known.length && this.#random.chance(0.7) ? owners : this.#random.int(1, 4);
    const maxPauseMs = this.#random.pick(this.#pausesMs);
    trace.add('nemesis', `request to ${node.id}: reshard to ${shards} shards, max pause ${maxPauseMs} ms`);
    node.clock?.run(() => {
      const call = admin.reshard({ shards, dry_run: false, max_pause_ms: maxPauseMs }, ADMIN_TIMEOUT_MS);
      void this.#calls.track(call, ADMIN_TIMEOUT_MS).then((result) => this.#checkPlanResult(result));
    });
  }

  #checkPlanResult(result: PlanResult, also: string | null = null): void {
    this.#options.trace.add('nemesis', result.ok ? `plan ${result.value.id} starts` : `rejected: ${result.error.code}`);
    if (!result.ok && result.error.code !== also && !EXPECTED_ERRORS.has(result.error.code)) {
      this.#options.failed(`admin call rejected with ${result.error.code}: ${result.error.detail}`);
    }
  }

  /** Starts the recovery phase: ends all faults and restarts the nodes that are down. */
  recover(): void {
    this.#active = false;
    this.#leaderIsolation.end();
    this.#lateSync.end();
    this.#isolatedCandidate.end();
    this.#deposedRead.end();
    this.#messageDrop.end();
    this.#outage.end();
    this.#jointPartition.end();
    this.#membership.end();
    this.#snapshotRace.end();
    this.#midStep.end();
    this.#slowMember.end();
    this.#disks.end();
    this.#randomReshards.end();
    if (this.#options.faults.has('plan_control')) this.#planControl.recover();
    const { network, http, nodes, trace } = this.#options;
    trace.add('nemesis', 'recovery phase');
    network.setFaults({
      loss: 0,
      duplicate: 0,
      reorder: 0,
      reset: 0,
      held: 0,
      late: 0,
      torn: 0,
      delayMinMs: 0.1,
      delayMaxMs: 1,
    });
    network.heal();
    network.clearRpcDelays();
    http.faults.loss = 0;
    http.faults.late = 0;
    http.faults.delayMaxMs = 1;
    for (const node of nodes) {
      node.clock?.resume();
      node.limitDisk(Number.POSITIVE_INFINITY);
      node.engineFailureRate = 0;
      node.setSyncLatency(null);
      if (node.fatalErrorPending) node.crash('kill');
      node.start();
    }
    this.#verification.end();
    if (this.#usesAutomation) this.#disableAutomation.begin();
  }
}
