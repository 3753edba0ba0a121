/**
 * Injects a seed's faults. Implements the simple ones (crashes, pauses, partitions, slot moves) and drives the others
 * with timers and cluster events. Labels passed to `fork` must stay as they are, or every seed changes.
 */

import type { KvCommand, KvResult } from '../../../src/kv/store/index.js';
import type { GroupId } from '../../../src/raft/index.js';
import { SLOT_COUNT, type SlotRanges, slotOfKey } from '../../../src/shardctrl/index.js';
import type { SimScheduler } from '../../support/clock.js';
import type { SimNetwork } from '../../support/network.js';
import type { SimRandom } from '../../support/random.js';
import type { SimHttp } from '../../support/sim-http.js';
import { newestMap } from '../cluster/newest-map.js';
import type { SimNode } from '../cluster/sim-node.js';
import type { Trace } from '../common/trace.js';
import type { ReplicaView } from '../invariants/invariant.js';
import type { LeaderEvent } from '../invariants/replica-watcher.js';
import { FIXED_KEYS } from '../workload/workload.js';
import { AutoBalance } from './admin/auto-balance.js';
import { Auditor } from './admin/concurrent-verification.js';
import { SwitchOff } from './admin/disable-automation.js';
import { OpenCalls } from './admin/pending-calls.js';
import { Operator } from './admin/plan-control.js';
import { PlanOptions } from './admin/random-reshards.js';
import { type Fault, networkFaults, STRIKES } from './catalog.js';
import { LostAnswers } from './client/lost-responses.js';
import { DiskNemesis } from './disk/disk-nemesis.js';
import { LateSync } from './disk/late-sync.js';
import { MidStep } from './disk/mid-step-crash.js';
import { ChangeAmbush } from './membership/interrupted-change.js';
import { Rift } from './membership/joint-partition.js';
import { RosterNemesis } from './membership/membership-nemesis.js';
import { Headless } from './migration/controller-outage.js';
import { LateSteps } from './migration/replayed-steps.js';
import { Heirs } from './migration/restarted-leader.js';
import { Ambush, type Haste } from './migration/triggered-faults.js';
import { Doubt } from './raft/deposed-leader-read.js';
import { Stillborn } from './raft/isolated-candidate.js';
import { Coup } from './raft/leader-isolation.js';
import { Muffle } from './raft/message-drop.js';
import { floodWithReads } from './raft/read-flood.js';
import { SnapshotRace } from './raft/snapshot-race.js';

export interface NemesisOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly http: SimHttp;
  readonly nodes: readonly SimNode[];
  readonly random: SimRandom;
  readonly faults: ReadonlySet<Fault>;
  /** The contended keys, whose slots are the interesting ones to move. */
  readonly keys: readonly string[];
  /** Directs a burst of client traffic at these slots. */
  readonly hurry: (slots: SlotRanges, what: Haste) => void;
  readonly leaders: () => readonly ReplicaView[];
  /** Reads the keys (null: some keys in the slots) through this node only. */
  readonly readAt: (node: string, slots: SlotRanges, keys: readonly string[] | null) => void;
  /** Reads a key for a few seconds at the node where its value is corrupt. */
  readonly readRotten: (node: string, key: string) => void;
  /** Writes some keys in the slots through this node only. Resolves with the keys when done. */
  readonly renewAt: (node: string, slots: SlotRanges) => Promise<readonly string[]>;
  /** Writes some keys in the slots, avoiding these nodes. Resolves with the keys when done. */
  readonly renewElsewhere: (nodes: readonly string[], slots: SlotRanges) => Promise<readonly string[]>;
  /** Returns the last entry seen committed in the group. */
  readonly committed: (group: GroupId) => { readonly index: number; readonly term: number } | null;
  /** Size of the smallest group. */
  readonly replicas: number;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
  /** Called when a paused process resumes, before it handles any event. */
  readonly awoke: () => void;
}

/** Error codes that admin calls may return during faults. */
const EXPECTED: ReadonlySet<string> = new Set([
  'conflict',
  'no_leader',
  'unavailable',
  'outcome_unknown',
  'plan_impossible',
]);

/** Minimum time between reshards, which are slow and would crowd out other faults. */
const RESHARD_PAUSE_MS = 12_000;

const ASK_MS = 5_000;
/** Probability that creating an engine fails in runs with `disk_full`. */
const ENGINE_FAILURES = 0.3;

/** Mean intervals. Long-running faults are spaced out so that others see a healthy network and disks in between. */
const LATE_SYNC_PACE_MS = 12_000;
const STEER_PACE_MS = 2_000;
const SNAPSHOT_RACE_PACE_MS = 8_000;
const ROSTER_PACE_MS = 4_000;
const AUDIT_PACE_MS = 5_000;
const RELOCATION_PACE_MS = 10_000;
const STOP_PACE_MS = 5_000;
const ENGINE_FAILURE_PACE_MS = 8_000;
const MID_STEP_PACE_MS = 3_000;
const OLD_COPY_PACE_MS = 6_000;
const READ_FLOOD_PACE_MS = 10_000;
const PLAN_OPTIONS_PACE_MS = 6_000;
const STILLBORN_PACE_MS = 8_000;
const DOUBT_PACE_MS = 5_000;
const MUFFLE_PACE_MS = 6_000;
const BALANCE_PACE_MS = 3_000;
const HEAT_PACE_MS = 1_000;

/** A plan whose `max_pause_ms` is at most this is allowed to fail. */
export const SHORT_PAUSE_MS = 150;
/** Enough for a slow disk or a leader change, so a plan with this pause budget must not fail. */
const LONG_PAUSE_MS = 5_000;
/** Short budgets cause imports to be aborted and restarted on top of their leftovers. */
const PAUSES_MS = [LONG_PAUSE_MS, LONG_PAUSE_MS, 10, 40, SHORT_PAUSE_MS] as const;
/** No disk is this fast, so these plans must fail instead of retrying forever. */
const HOPELESS_PAUSES_MS = [1] as const;

/** Returns a slot range that contains some of the keys that every list must return. */
function listedRange(random: SimRandom): string {
  const first = slotOfKey(Buffer.from(random.pick(FIXED_KEYS)));
  return `${first}-${Math.min(SLOT_COUNT - 1, first + random.int(0, 1_000))}`;
}

type Answer = { ok: true; value: { id: string } } | { ok: false; error: { code: string; detail: string } };

export class Nemesis {
  readonly #options: NemesisOptions;
  readonly #random: SimRandom;
  readonly #paceMs: number;
  readonly #shuttlePaceMs: number;
  readonly #pausesMs: readonly number[];
  readonly #ranges: readonly string[];
  readonly #coup: Coup;
  readonly #ambush: Ambush;
  readonly #changeAmbush: ChangeAmbush;
  readonly #disks: DiskNemesis;
  readonly #doubt: Doubt;
  readonly #headless: Headless;
  readonly #heirs: Heirs;
  readonly #lostAnswers: LostAnswers;
  readonly #auditor: Auditor;
  readonly #lateSteps: LateSteps;
  readonly #lateSync: LateSync;
  readonly #snapshotRace: SnapshotRace;
  readonly #operator: Operator;
  readonly #roster: RosterNemesis;
  readonly #midStep: MidStep;
  readonly #muffle: Muffle;
  readonly #planOptions: PlanOptions;
  readonly #rift: Rift;
  readonly #autoBalance: AutoBalance;
  readonly #stillborn: Stillborn;
  readonly #switchOff: SwitchOff;
  readonly #calls: OpenCalls;
  readonly #strikes: readonly Fault[];
  #lastReshardMs = Number.NEGATIVE_INFINITY;
  #active = true;

  constructor(options: NemesisOptions) {
    this.#options = options;
    const random = options.random.fork('nemesis');
    this.#random = random;
    this.#calls = new OpenCalls(options.scheduler);
    this.#paceMs = random.between(800, 6_000);
    this.#shuttlePaceMs = random.between(100, 1_500);
    this.#pausesMs = options.random.fork('pauses').chance(0.15) ? HOPELESS_PAUSES_MS : PAUSES_MS;
    this.#ranges = this.#drawRanges();
    this.#coup = new Coup({
      ...options,
      random: random.fork('coup'),
      renewAt: (node, shard) => options.renewAt(node, this.#slotsOf(shard)),
      bounce: (node) => this.#bounce(node),
    });
    this.#ambush = new Ambush({
      ...options,
      random: random.fork('ambush'),
      handOver: (view) => this.#handOver(view),
    });
    this.#changeAmbush = new ChangeAmbush({
      ...options,
      random: random.fork('change ambush'),
      handOver: (view, to) => this.#handOver(view, to),
      bounce: (view) => this.#bounce(this.#node(view.node)),
    });
    this.#strikes = STRIKES.filter((fault) => options.faults.has(fault));
    this.#disks = new DiskNemesis({
      ...options,
      random: random.fork('disks'),
      membersChange: options.faults.has('members') || options.faults.has('auto_balance'),
      spared: (node) => options.faults.has('members') && !this.#roster.mayLose(node),
      reviveWithin: (node, limitMs) => this.#reviveWithin(node, limitMs),
    });
    this.#doubt = new Doubt({
      ...options,
      random: random.fork('doubt'),
      readAt: (node, shard, keys) => options.readAt(node, this.#slotsOf(shard), keys),
      renewElsewhere: (nodes, shard) => options.renewElsewhere(nodes, this.#slotsOf(shard)),
      handOver: (view, to) => this.#handOver(view, to),
    });
    this.#headless = new Headless({
      ...options,
      random: random.fork('headless'),
      leaders: () => options.leaders().filter((view) => !this.#node(view.node).paused),
    });
    this.#heirs = new Heirs({
      ...options,
      random: random.fork('heirs'),
      bounce: (node) => this.#bounce(this.#node(node)),
      handOver: (view, to) => this.#handOver(view, to),
    });
    this.#lostAnswers = new LostAnswers({
      ...options,
      random: random.fork('lost answers'),
      remove: (slots) => options.hurry(slots, 'remove'),
    });
    this.#auditor = new Auditor({
      ...options,
      random: random.fork('auditor'),
      renew: (slots) => options.hurry(slots, 'renew'),
    });
    this.#muffle = new Muffle({
      ...options,
      random: random.fork('muffle'),
      renewAt: (node, shard) => void options.renewAt(node, this.#slotsOf(shard)),
      renewElsewhere: (nodes, shard) => void options.renewElsewhere(nodes, this.#slotsOf(shard)),
      crash: (node) => this.#crash([this.#node(node)], 'power-cut'),
    });
    this.#rift = new Rift({
      ...options,
      random: random.fork('rift'),
      pause: (node) => this.#halt(this.#node(node)),
      readAt: (node, shard, keys) => options.readAt(node, this.#slotsOf(shard), keys),
      renewAt: (node, shard) => options.renewAt(node, this.#slotsOf(shard)),
    });
    this.#lateSteps = new LateSteps({ ...options, random: random.fork('late steps') });
    this.#lateSync = new LateSync({
      ...options,
      random: random.fork('late sync'),
      powerCut: (node) => this.#crash([node], 'power-cut'),
    });
    this.#snapshotRace = new SnapshotRace({ ...options, random: random.fork('snapshot race') });
    this.#operator = new Operator({ ...options, random: random.fork('operator') });
    this.#roster = new RosterNemesis({
      ...options,
      random: random.fork('roster'),
      harm: options.faults.has('members_harm'),
      revive: (node) => node.start(),
    });
    this.#planOptions = new PlanOptions({
      ...options,
      random: random.fork('plan options'),
      calls: this.#calls,
      pausesMs: [null, ...this.#pausesMs],
      slowDisks: options.faults.has('slow_disk'),
    });
    this.#autoBalance = new AutoBalance({ ...options, random: random.fork('auto balance'), calls: this.#calls });
    this.#stillborn = new Stillborn({ ...options, random: random.fork('stillborn') });
    this.#switchOff = new SwitchOff({ ...options, random: random.fork('switch off') });
    this.#midStep = new MidStep({
      ...options,
      random: random.fork('mid step'),
      revive: (node) => node.start(),
    });
    const { faults, network, http } = options;
    network.setFaults(networkFaults(faults, random));
    http.faults.loss = faults.has('client_loss') ? random.between(0.01, 0.2) : 0;
    http.faults.delayMaxMs = faults.has('slow_network') ? 30 : 3;
    http.faults.late = faults.has('late_request') ? random.fork('late requests').between(0.01, 0.1) : 0;
  }

  start(): void {
    if (this.#strikes.length > 0) this.#repeat(this.#paceMs, () => this.#strike());
    const { faults, nodes } = this.#options;
    if (faults.has('disk_full')) for (const node of nodes) node.engineFailures = ENGINE_FAILURES;
    if (faults.has('shuttle')) this.#repeat(this.#shuttlePaceMs, () => this.#shuttle());
    if (faults.has('transfer')) this.#repeat(2_000, () => this.#transfer());
    if (faults.has('coup')) this.#repeat(2 * this.#paceMs, () => this.#coup.begin());
    if (faults.has('doubt')) this.#repeat(DOUBT_PACE_MS, () => this.#doubt.begin());
    if (faults.has('muffle')) this.#repeat(MUFFLE_PACE_MS, () => this.#muffle.begin());
    if (faults.has('stillborn')) this.#repeat(STILLBORN_PACE_MS, () => this.#stillborn.begin());
    if (faults.has('late_sync')) this.#repeat(LATE_SYNC_PACE_MS, () => this.#lateSync.begin());
    if (faults.has('members')) this.#repeat(ROSTER_PACE_MS, () => this.#roster.begin());
    if (faults.has('audit')) this.#repeat(AUDIT_PACE_MS, () => this.#auditor.begin());
    if (faults.has('engine_failure'))
      this.#repeat(ENGINE_FAILURE_PACE_MS, () => this.#anyNode().failEngine(this.#random));
    if (faults.has('relocation')) this.#repeat(RELOCATION_PACE_MS, () => this.#relocate());
    if (faults.has('stop')) this.#repeat(STOP_PACE_MS, () => this.#stop(this.#anyNode()));
    if (faults.has('steer')) this.#repeat(STEER_PACE_MS, () => this.#operator.begin());
    if (faults.has('snapshot_race')) this.#repeat(SNAPSHOT_RACE_PACE_MS, () => this.#snapshotRace.begin());
    if (faults.has('old_copy')) this.#repeat(OLD_COPY_PACE_MS, () => this.#disks.strike('old_copy', this.#follower()));
    if (faults.has('read_flood'))
      this.#repeat(READ_FLOOD_PACE_MS, () => floodWithReads(this.#anyNode(), this.#random, this.#options.trace));
    if (faults.has('mid_step')) this.#repeat(MID_STEP_PACE_MS, () => this.#midStep.strike(this.#anyNode()));
    if (faults.has('plan_options')) this.#repeat(PLAN_OPTIONS_PACE_MS, () => this.#planOptions.begin());
    if (faults.has('auto_balance')) {
      this.#repeat(BALANCE_PACE_MS, () => this.#autoBalance.begin());
      this.#repeat(HEAT_PACE_MS, () => this.#autoBalance.heat());
    }
  }

  /** True once no admin call in flight and no automatic operation can start new work. */
  get hasLetGo(): boolean {
    return this.#calls.none && (!this.#actsByItself || this.#switchOff.over);
  }

  /** True if this run may have enabled automatic balancing or rebuilding that must be switched off at the end. */
  get #actsByItself(): boolean {
    const { faults } = this.#options;
    return faults.has('auto_balance') || faults.has('members_harm');
  }

  /** The network has a single Raft filter, so TimeoutNow is only dropped if no other fault needs it. */
  get #losesOrders(): boolean {
    const { faults } = this.#options;
    return faults.has('members') && !faults.has('muffle') && !faults.has('headless') && !faults.has('rift');
  }

  /** Passes a Raft event to the faults that it may trigger. */
  leads(view: ReplicaView, what: LeaderEvent): void {
    if (!this.#active) return;
    if (what === 'campaigns') {
      this.#stillborn.campaigns(view);
      this.#doubt.campaigns(view);
    } else if (what === 'reconfigured') {
      if (this.#options.faults.has('muffle')) this.#muffle.reconfigured(view);
      if (this.#options.faults.has('rift')) this.#rift.reconfigured(view);
      if (this.#losesOrders) this.#changeAmbush.reconfigured(view);
      if (this.#options.faults.has('members')) this.#roster.reconfigured(view);
    } else if (what === 'elected') {
      this.#coup.elected(view);
      this.#lateSync.elected(view);
    } else {
      this.#coup.committed(view);
      this.#snapshotRace.committed(view);
      this.#changeAmbush.committed(view);
      this.#doubt.committed(view);
      this.#rift.committed(view);
    }
  }

  /** Passes a shard command to the faults that it may trigger. Called when the first replica applies it. */
  applied(command: KvCommand, answer: KvResult, group: number): void {
    if (!this.#active) return;
    this.#ambush.applied(command, answer, group);
    this.#lateSteps.applied(command, answer, group);
    if (this.#options.faults.has('headless')) this.#headless.applied(command, answer, group);
    if (this.#options.faults.has('heir')) this.#heirs.applied(command, answer, group);
    if (this.#options.faults.has('members') && command.kind === 'purge') this.#roster.purged(group);
    if (this.#options.faults.has('lost_answer')) this.#lostAnswers.applied(command, answer, group);
  }

  #repeat(paceMs: number, strike: () => void): void {
    if (!this.#active) return;
    this.#options.scheduler.after(this.#random.between(0.2, 1.8) * paceMs, () => {
      if (!this.#active) return;
      strike();
      this.#repeat(paceMs, strike);
    });
  }

  #strike(): void {
    const what = this.#random.pick(this.#strikes);
    const node = this.#random.pick(this.#options.nodes);
    switch (what) {
      case 'kill':
        return this.#crash([node], 'kill');
      case 'power_cut':
        return this.#crash([node], 'power-cut');
      case 'all_down':
        return this.#crash(this.#options.nodes, this.#random.chance(0.3) ? 'kill' : 'power-cut');
      case 'bounce':
        return this.#bounce(node);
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
      case 'rot':
      case 'wipe':
        return this.#disks.strike(what, this.#random.chance(0.5) ? this.#leaderOr(node) : node);
      default:
      // The other faults are not in TIMED_FAULTS.
    }
  }

  #transfer(): void {
    const views = this.#options.leaders();
    if (views.length > 0) this.#handOver(this.#random.pick(views));
  }

  #handOver({ node, group, replica }: ReplicaView, to = this.#random.pick(replica.members).node): void {
    this.#options.trace.add('nemesis', `request to ${node}: transfer group ${group} to ${to}`);
    this.#node(node).clock?.run(() => replica.transferLeader(to));
  }

  #node(id: string): SimNode {
    return this.#options.nodes.find((node) => node.id === id)!;
  }

  #crash(nodes: readonly SimNode[], kind: 'kill' | 'power-cut'): void {
    for (const node of nodes) {
      node.crash(kind);
      this.#reviveWithin(node, 5_000);
    }
  }

  /** Stops a node gracefully and restarts it, as in an upgrade. */
  #stop(node: SimNode): void {
    node.stop(() => this.#reviveWithin(node, 2_000));
  }

  /** Restarts one node or all nodes with new addresses, as happens to containers. */
  #relocate(): void {
    const nodes = this.#random.chance(0.3) ? this.#options.nodes : [this.#random.pick(this.#options.nodes)];
    for (const node of nodes) node.relocate();
    for (const node of nodes) this.#reviveWithin(node, 5_000);
  }

  /** Restarts a node before its peers notice, with their messages still in flight. */
  #bounce(node: SimNode): void {
    node.crash(this.#random.chance(0.5) ? 'kill' : 'power-cut');
    this.#reviveWithin(node, this.#random.pick([5, 50, 500]));
  }

  #reviveWithin(node: SimNode, limitMs: number): void {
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
    const aloneMs = this.#random.chance(0.5) ? this.#random.between(0, 2_000) : null;
    // A host suspend also stops the monotonic clock.
    const sleeps = this.#random.chance(0.3);
    trace.add(
      'nemesis',
      `${sleeps ? 'suspending' : 'pausing'}${aloneMs === null ? '' : ' and isolating'} ${paused.id}`,
    );
    if (sleeps) clock.suspend();
    else clock.pause();
    scheduler.after(pauseMs, () => {
      clock.resume();
      this.#options.awoke();
    });
    if (aloneMs === null) return;
    network.isolate(paused.id, nodes);
    scheduler.after(pauseMs + aloneMs, () => network.heal());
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
      const worked = i === 0 || random.chance(0.3);
      const middle = worked ? slotOfKey(Buffer.from(random.pick(this.#options.keys))) : random.int(0, SLOT_COUNT - 1);
      const [before, after] = [random.int(0, 20), random.int(0, 20)];
      return `${Math.max(0, middle - before)}-${Math.min(SLOT_COUNT - 1, middle + after)}`;
    });
    const listed = this.#options.random.fork('listed ranges');
    return listed.chance(0.4) ? [...ranges, listedRange(listed)] : ranges;
  }

  #shuttle(): void {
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
    const maxPauseMs = this.#options.faults.has('late_step') ? this.#random.pick(this.#pausesMs) : LONG_PAUSE_MS;
    this.#options.trace.add('nemesis', `request to ${node.id}: move ${slots} to ${to}`);
    node.clock?.run(() => {
      const asked = admin.move({ slots, to, dry_run: false, max_pause_ms: maxPauseMs }, ASK_MS);
      void this.#calls.track(asked, ASK_MS).then((answer) => {
        // `not_found` is legitimate if the destination has been retired in the meantime.
        const gone = node.node?.maps.map?.shards.every((shard) => `s${shard.id}` !== to) ?? true;
        this.#heard(answer, gone ? 'not_found' : null);
      });
    });
  }

  #reshard(node: SimNode): void {
    const { scheduler, trace } = this.#options;
    const admin = node.node?.admin;
    if (admin === undefined || scheduler.nowMs - this.#lastReshardMs < RESHARD_PAUSE_MS) return;
    this.#lastReshardMs = scheduler.nowMs;
    const known = node.node?.maps.map?.shards ?? [];
    const owners = known.filter(({ slots }) => slots.length > 0).length;
    // Usually remove the empty shards that a cancelled plan left behind.
    const shards = owners > 0 && owners < known.length && this.#random.chance(0.7) ? owners : this.#random.int(1, 4);
    const maxPauseMs = this.#random.pick(this.#pausesMs);
    trace.add('nemesis', `request to ${node.id}: reshard to ${shards} shards, max pause ${maxPauseMs} ms`);
    node.clock?.run(() => {
      const asked = admin.reshard({ shards, dry_run: false, max_pause_ms: maxPauseMs }, ASK_MS);
      void this.#calls.track(asked, ASK_MS).then((answer) => this.#heard(answer));
    });
  }

  #heard(answer: Answer, also: string | null = null): void {
    this.#options.trace.add('nemesis', answer.ok ? `plan ${answer.value.id} starts` : `rejected: ${answer.error.code}`);
    if (!answer.ok && answer.error.code !== also && !EXPECTED.has(answer.error.code)) {
      this.#options.failed(`admin call rejected with ${answer.error.code}: ${answer.error.detail}`);
    }
  }

  /** Starts the recovery phase: ends all faults and restarts the nodes that are down. */
  calm(): void {
    this.#active = false;
    this.#coup.end();
    this.#lateSync.end();
    this.#stillborn.end();
    this.#doubt.end();
    this.#muffle.end();
    this.#headless.end();
    this.#rift.end();
    this.#roster.end();
    this.#snapshotRace.end();
    this.#midStep.end();
    this.#disks.end();
    this.#planOptions.end();
    if (this.#options.faults.has('steer')) this.#operator.calm();
    const { network, http, nodes, trace } = this.#options;
    trace.add('nemesis', 'calm');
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
      node.engineFailures = 0;
      node.setSyncLatency(null);
      if (node.doomed) node.crash('kill');
      node.start();
    }
    this.#auditor.end();
    if (this.#actsByItself) this.#switchOff.begin();
  }
}
