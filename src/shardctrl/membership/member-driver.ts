/**
 * The driver of members: runs on the controller's leader beside the driver of the plan. It carries out each change of
 * members that the controller's log holds, step by step (`member-change.ts`), and begins those that are due by themselves
 * (`member-repair.ts`). It keeps nothing in memory but who is busy with what, for how long a newcomer has been away, and which
 * nodes could not make one, or not keep a leadership: a new office tries each of them once.
 *
 * It never undoes by silence: a change whose group has no leader waits. It is given up only where a newcomer stays away, so that
 * another node can take its place, or where those who are to be left have no majority; a node that answers and makes no replica that
 * works is left alone for a while, or it would be chosen again, as the one that carries the least.
 */
import type { Clock, GroupId, NodeId, ReplicaId } from '../../raft/index.js';
import { type DriverOptions, FOREVER, LeaderScope, ScopeEnded, type StallListener } from '../leader-scope.js';
import { DRIVER_DEFAULTS, type DriverSettings } from '../model/driver-settings.js';
import {
  addedMembers,
  type MemberChange,
  type MemberStep,
  type Membership,
  nextMemberStep,
} from '../model/member-change.js';
import { CONTROLLER_GROUP, groupOf, groupsOf, type ShardMap, type ShardMember, shardName } from '../model/shard-map.js';
import type { MemberStepResponse, ShardPort } from '../model/shard-port.js';
import {
  drainedNodes,
  hasMajority,
  type MemberProposal,
  nextLeaderChange,
  nextRepair,
  nodesOf,
  type RepairView,
} from '../planner/member-repair.js';
import type { ControllerPort, DriverEvents } from '../state/driver-ports.js';
import { CatchUpTracker } from './catch-up.js';
import { MembershipPoller } from './membership-poller.js';
import { nextRebuild, type RebuildView, rebuildView } from './rebuild.js';

export interface MemberDriverOptions {
  readonly clock: Clock;
  readonly shards: ShardPort;
  /** Of this node, which leads it and has applied an entry of its own term. */
  readonly controller: ControllerPort;
  readonly event: DriverEvents;
  readonly healthy: (node: NodeId) => boolean;
  /** How long the node has been down; null: it is not. */
  readonly downForMs: (node: NodeId) => number | null;
  /** Healthy for so long that it can lead again. */
  readonly steady: (node: NodeId) => boolean;
  /** Makes sure that this node still leads the controller: what it knows of changes is not outdated. */
  readonly confirm: () => Promise<boolean>;
  readonly settings?: Partial<DriverSettings>;
}

const NOBODY_WAITS: StallListener = { setStalled: () => {} };
/** So often a leader is asked to hand over to the same one, before somebody else is. */
const TRANSFERS_MAX = 3;
/** Between two attempts to have a shard led by the same member, however often it has lost it. */
const HAND_OVER_PAUSE_MS_MAX = 30 * 60_000;
/** Who still leads so long after it was handed a shard can lead. */
const LED_WELL_MS = 5 * 60_000;

/** What one office remembers of a change while it carries it out. */
interface Course {
  awaySinceMs: number | null;
  /** How newcomers get on, by replica. */
  readonly catchUps: Map<ReplicaId, CatchUpTracker>;
  /** Transfers asked for, by node. */
  readonly transfers: Map<NodeId, number>;
}

/** A shard that was handed to who should lead it. */
interface HandOver {
  readonly heir: ReplicaId;
  readonly atMs: number;
  /** Not again before. */
  readonly pause_ms: number;
}

/** Why a change is given up, and which nodes are not to be tried again soon. */
interface Hopeless {
  readonly reason: string;
  readonly shun: readonly NodeId[];
  /** Members are missing whose nodes are there: what is due by itself would end the same. */
  readonly putOff?: boolean;
}

export class MemberDriver {
  readonly #options: MemberDriverOptions;
  #office: Office | null = null;

  constructor(options: MemberDriverOptions) {
    this.#options = options;
  }

  start(): void {
    if (this.#office === null) this.#office = new Office(this.#options);
  }

  /** At once: nothing is sent or proposed any more. */
  stop(): void {
    this.#office?.close();
    this.#office = null;
  }
}

class Office {
  readonly #options: MemberDriverOptions;
  readonly #tenure: LeaderScope;
  readonly #busy = new Set<GroupId>();
  /** Those whose leader does not answer: others need not wait for them. */
  readonly #stalled = new Set<GroupId>();
  /** Those whose newcomer comes no closer, and where it is: others need not wait for them, and nothing more is placed there. */
  readonly #lagging = new Map<GroupId, readonly NodeId[]>();
  /** The last one of each shard, until its heir has led for a while. */
  readonly #handOvers = new Map<GroupId, HandOver>();
  /** Nodes that answered and made no replica that works: nothing is placed there before. */
  readonly #shunnedUntilMs = new Map<NodeId, number>();
  /** Groups that lack members whose nodes are there: nothing but rebuilding begins there by itself before. */
  readonly #putOffUntilMs = new Map<GroupId, number>();
  readonly #spotChecks: MembershipPoller;
  readonly #unsubscribe: () => void;
  #lookDue = false;
  #nextSpreadMs = Number.NEGATIVE_INFINITY;

  constructor(options: MemberDriverOptions) {
    const { clock, shards, controller, event, settings } = options;
    const parts: DriverOptions = { clock, shards, controller, event, settings: { ...DRIVER_DEFAULTS, ...settings } };
    this.#options = options;
    this.#tenure = new LeaderScope(parts);
    this.#spotChecks = new MembershipPoller(options.steady);
    this.#unsubscribe = controller.onChange(() => this.#wake());
    this.#wake();
    void this.#guard('what is due by itself', () => this.#repairForEver());
  }

  close(): void {
    this.#unsubscribe();
    this.#tenure.end();
  }

  /** Not within the round in which the controller applies. */
  #wake(): void {
    if (this.#lookDue || this.#tenure.ended) return;
    this.#lookDue = true;
    this.#tenure.clock.soon(() => {
      this.#lookDue = false;
      if (!this.#tenure.ended) this.#look();
    });
  }

  #look(): void {
    for (const change of this.#tenure.controller.state().changes()) {
      if (this.#busy.has(change.group)) continue;
      this.#busy.add(change.group);
      void this.#guard(`the members of ${nameOf(change.group)}`, async () => {
        await this.#carryOut(change.group);
        this.#busy.delete(change.group);
        this.#wake();
      });
    }
  }

  /** A task must not take the node down: what it was at is tried again from the state. */
  async #guard(what: string, task: () => Promise<void>): Promise<void> {
    for (;;) {
      try {
        return await task();
      } catch (error) {
        if (error instanceof ScopeEnded || this.#tenure.ended) return;
        this.#tenure.event('error', `the driver stumbled over ${what}; it tries again`, { error });
        await this.#tenure.sleep(this.#tenure.settings.backoffMaxMs);
      }
    }
  }

  // ------------------------------------------------------------------------------------------------------- one change

  /** As it stands in the log now; null: it is over. */
  #changeOf(group: GroupId): MemberChange | null {
    return (
      this.#tenure.controller
        .state()
        .changes()
        .find((change) => change.group === group) ?? null
    );
  }

  async #carryOut(group: GroupId): Promise<void> {
    const course: Course = { awaySinceMs: null, catchUps: new Map(), transfers: new Map() };
    const asker: StallListener = {
      setStalled: (stalled) => void (stalled ? this.#stalled.add(group) : this.#stalled.delete(group)),
    };
    try {
      while (await this.#advance(group, course, asker)) await this.#tenure.sleep(this.#tenure.settings.memberPollMs);
    } finally {
      this.#lagging.delete(group);
      this.#stalled.delete(group);
    }
  }

  /** One look and at most one step. False: the change is over. */
  async #advance(group: GroupId, course: Course, asker: StallListener): Promise<boolean> {
    const { shards } = this.#tenure;
    const patience = { ...FOREVER, enough: () => this.#changeOf(group) === null };
    const seen = await this.#tenure.retry(asker, (timeoutMs) => shards.membership(group, timeoutMs), patience);
    const change = this.#changeOf(group);
    if (seen === null || change === null) return false;
    this.#watchNewcomers(change, seen, course);
    const step = nextMemberStep(change, seen, this.#avoided(change, course));
    if (step.kind === 'done' || step.kind === 'taken') {
      const taken = step.kind === 'taken';
      await this.#tenure.propose({ kind: 'members_changed', change: change.id, taken });
      const what = change.givenUp === null || taken ? 'members have changed' : 'members are those of before';
      this.#tenure.event('info', what, { group, cause: change.cause });
      return false;
    }
    // Between two configurations there is no way back.
    if (step.kind === 'wait') return true;
    const hopeless = await this.#hopeless(change, seen, course);
    if (hopeless !== null) {
      await this.#giveUp(change, hopeless);
      course.awaySinceMs = null;
      course.catchUps.clear();
    } else await this.#order(change, seen, step, course);
    return true;
  }

  async #order(change: MemberChange, seen: Membership, step: MemberStep, course: Course): Promise<void> {
    // A driver that leads no more, without knowing it, must not order what nobody wants any longer.
    if (!(await this.#options.confirm()) || this.#changeOf(change.group)?.id !== change.id) return;
    if (step.kind === 'transfer') course.transfers.set(step.to, (course.transfers.get(step.to) ?? 0) + 1);
    await this.#ask(change.group, seen, step);
  }

  /** null: no answer in time. */
  #ask(group: GroupId, { confIndex }: Membership, step: MemberStep): Promise<MemberStepResponse | null> {
    const order = (timeoutMs: number) => this.#tenure.shards.memberStep(group, confIndex, step, timeoutMs);
    return this.#tenure.retry(NOBODY_WAITS, order, { deadlineMs: this.#soonMs(), cancelled: () => false });
  }

  #soonMs(): number {
    return this.#tenure.clock.monotonicMs() + this.#tenure.settings.callTimeoutMs;
  }

  #unhealthy(change: MemberChange): ReadonlySet<NodeId> {
    const nodes = [...change.before, ...change.target].map((member) => member.node);
    return new Set(nodes.filter((node) => !this.#options.healthy(node)));
  }

  /** To whom no leadership is handed: who is away, and who has not taken it. */
  #avoided(change: MemberChange, { transfers }: Course): ReadonlySet<NodeId> {
    const inVain = [...transfers].flatMap(([node, times]) => (times >= TRANSFERS_MAX ? [node] : []));
    return new Set([...this.#unhealthy(change), ...inVain]);
  }

  #watchNewcomers(change: MemberChange, { newcomers = [], term }: Membership, { catchUps }: Course): void {
    const { clock, settings } = this.#tenure;
    const late: NodeId[] = [];
    for (const { node, replica } of change.givenUp === null ? addedMembers(change) : []) {
      const progress = newcomers.find(({ id }) => id === replica);
      if (progress === undefined) continue;
      const catchUp = catchUps.get(replica) ?? new CatchUpTracker();
      catchUps.set(replica, catchUp);
      catchUp.record(progress, term, clock.monotonicMs());
      if (catchUp.isLagging(settings.learnerTimeoutMs)) late.push(node);
    }
    if (late.length > 0) this.#lagging.set(change.group, late);
    else this.#lagging.delete(change.group);
  }

  /**
   * A newcomer has been away for long, or its node is to go, or has not made a replica that works; or too few are there of those who
   * would be left: the group takes no step then, and whatever else is due waits for it. null: none of that.
   */
  async #hopeless(change: MemberChange, { silent = [] }: Membership, course: Course): Promise<Hopeless | null> {
    const { clock, settings, controller, shards } = this.#tenure;
    if (change.givenUp !== null) return null;
    const newcomers = addedMembers(change);
    const leaving = newcomers.filter(({ node }) => controller.state().map()?.draining.includes(node) === true);
    if (leaving.length > 0) return { reason: `${namesOf(leaving)} is to leave the cluster`, shun: [] };
    const asked = newcomers.map(async (member) => {
      const there = this.#options.healthy(member.node);
      return there && (await shards.isReplicaHealthy(change.group, member, settings.callTimeoutMs)) === true;
    });
    const sound = await Promise.all(asked);
    this.#tenure.throwIfEnded();
    const failed = newcomers.filter((_, i) => !sound[i]);
    // A node whose replica is damaged says hello as ever.
    const isAway = ({ node, replica }: ShardMember): boolean =>
      !this.#options.healthy(node) || silent.includes(replica);
    const away = change.target.filter(isAway);
    if (failed.length === 0 && 2 * away.length < change.target.length) {
      course.awaySinceMs = null;
      return this.#stuck(newcomers, course);
    }
    course.awaySinceMs ??= clock.monotonicMs();
    if (clock.monotonicMs() - course.awaySinceMs < settings.learnerTimeoutMs) return null;
    const lasted = `for ${settings.learnerTimeoutMs / 1000} s`;
    if (failed.length === 0) {
      const reason = `those who would be left had no majority ${lasted}: ${namesOf(away)} did not answer`;
      return { reason, shun: [], putOff: away.some(({ node }) => this.#options.healthy(node)) };
    }
    // Who is away is passed over as long as it is, and deserves a try when it is back.
    const shun = failed.map(({ node }) => node).filter(this.#options.healthy);
    return { reason: `${namesOf(failed)} had no replica that works ${lasted}`, shun };
  }

  /** It is there, and gets nothing of what it needs. */
  #stuck(newcomers: readonly ShardMember[], { catchUps }: Course): Hopeless | null {
    const { catchUpTimeoutMs: catchUpPatienceMs } = this.#tenure.settings;
    const stuck = newcomers.filter(({ replica }) => catchUps.get(replica)?.isStuck(catchUpPatienceMs) === true);
    if (stuck.length === 0) return null;
    const reason = `${namesOf(stuck)} got no further with catching up for ${catchUpPatienceMs / 1000} s`;
    return { reason, shun: stuck.map(({ node }) => node) };
  }

  async #giveUp(change: MemberChange, { reason, shun, putOff = false }: Hopeless): Promise<void> {
    const { clock, settings, event } = this.#tenure;
    const { group, cause } = change;
    event('warn', 'a change of members is given up', { group, cause, reason, notAgainSoon: shun });
    const untilMs = clock.monotonicMs() + settings.placementBackoffMs;
    for (const node of shun) this.#shunnedUntilMs.set(node, untilMs);
    if (putOff) this.#putOffUntilMs.set(group, untilMs);
    await this.#tenure.propose({ kind: 'give_up_members', change: change.id, reason });
  }

  #shunned(): Set<NodeId> {
    const nowMs = this.#tenure.clock.monotonicMs();
    for (const [node, untilMs] of this.#shunnedUntilMs) if (untilMs <= nowMs) this.#shunnedUntilMs.delete(node);
    return new Set([...this.#shunnedUntilMs.keys(), ...[...this.#lagging.values()].flat()]);
  }

  // ------------------------------------------------------------------------------------------------ due by themselves

  async #repairForEver(): Promise<void> {
    for (;;) {
      await this.#tenure.sleep(this.#tenure.settings.repairIntervalMs);
      await this.#repair();
    }
  }

  async #repair(): Promise<void> {
    const map = this.#tenure.controller.state().map();
    if (map === null) return;
    for (const node of drainedNodes(map)) await this.#letGo(map, node);
    const view = this.#view();
    const underWay = view.changes.filter(({ group }) => !this.#stalled.has(group) && !this.#lagging.has(group));
    const wish = this.#wish(view, underWay);
    if (wish !== null) await this.#begin(view.map, wish);
    else if (underWay.length === 0) await this.#tend(view);
  }

  /**
   * One at a time: each is a copy of a shard, and the next is judged better when this one has ended. Of what is lost a few at
   * once: as long as it is, the next failure may be one too many.
   */
  #wish(view: RebuildView, underWay: readonly MemberChange[]): MemberProposal | null {
    const { rebuildsMax } = this.#tenure.settings;
    const mayRebuild = underWay.length < rebuildsMax && underWay.every(({ rebuild }) => rebuild === true);
    const lost = mayRebuild ? nextRebuild(view) : null;
    if (lost !== null || underWay.length > 0) return lost;
    return nextRepair({ ...view, busy: new Set([...view.busy, ...this.#putOff()]) });
  }

  #putOff(): readonly GroupId[] {
    const nowMs = this.#tenure.clock.monotonicMs();
    return [...this.#putOffUntilMs].flatMap(([group, untilMs]) => (untilMs > nowMs ? [group] : []));
  }

  /** Only among the members that it was found due for: a proposal may be late, or be carried out twice. */
  async #begin(map: ShardMap, wish: MemberProposal): Promise<void> {
    const seen = groupOf(map, wish.group)!.members.map(({ replica }) => replica);
    const result = await this.#tenure.propose({ kind: 'change_members', ...wish, seen });
    if (result.kind !== 'change_started') return;
    const level = wish.rebuild === true ? 'warn' : 'info';
    this.#tenure.event(level, `members of ${nameOf(wish.group)} change: ${wish.cause}`, { ...wish });
  }

  /** Who should lead does so again as soon as it has been there for a while. One group at a time. */
  async #tend(view: RepairView): Promise<void> {
    const nowMs = this.#tenure.clock.monotonicMs();
    if (nowMs < this.#nextSpreadMs) return;
    this.#nextSpreadMs = nowMs + this.#tenure.settings.groupCheckIntervalMs;
    const wish = nextLeaderChange(view);
    if (wish !== null) await this.#tenure.propose({ kind: 'prefer_leader', ...wish, pinned: false });
    for (const [group, entry] of this.#spotChecks.startRound(this.#tenure.controller.state().map() ?? view.map)) {
      // Without a majority there is no leader to answer: what is due elsewhere would wait for each of them in turn.
      const asks = !view.busy.has(group) && hasMajority(nodesOf(entry), view.healthy);
      const seen = asks ? await this.#lookOnce(group) : null;
      this.#spotChecks.record(group, entry, seen);
      if (seen === null) continue;
      if ((await this.#sweep(group, seen)) || (await this.#replaceLeft(view.map, group, seen))) return;
      if (await this.#handOver(group, entry.members[0]!, seen)) return;
    }
  }

  #lookOnce(group: GroupId): Promise<Membership | null> {
    const { shards, settings } = this.#tenure;
    const once = { deadlineMs: this.#soonMs(), cancelled: () => false };
    const ask = (timeoutMs: number) => shards.membership(group, timeoutMs);
    return this.#tenure.retry(NOBODY_WAITS, ask, once, settings.callTimeoutMs);
  }

  /**
   * A member by the map only: an order to let it go came when its change had been given up. It cannot come back, and as long as the map names
   * it nobody takes its place. True: it is to go from there, too.
   */
  async #replaceLeft(map: ShardMap, group: GroupId, { conf }: Membership): Promise<boolean> {
    const members = groupOf(map, group)?.members ?? [];
    const left = members.filter(({ replica }) => !conf.voters.some(({ id }) => id === replica));
    if (left.length === 0 || conf.outgoing.length > 0) return false;
    const remove = left.map(({ node }) => node);
    await this.#begin(map, { group, add: [], remove, cause: `${namesOf(left)} had left it already` });
    return true;
  }

  /** A learner without a change that wants it: the order of a driver that has ended since came late. True: one is to go. */
  async #sweep(group: GroupId, seen: Membership): Promise<boolean> {
    if (seen.conf.learners.length === 0) return false;
    const target = seen.conf.voters.map(({ node, id }): ShardMember => ({ node, replica: id }));
    const step = nextMemberStep({ target }, seen, new Set());
    if (step.kind !== 'change' || !(await this.#options.confirm()) || this.#changeOf(group) !== null) return false;
    const answer = await this.#ask(group, seen, step);
    if (answer?.kind !== 'begun') return false;
    this.#tenure.event('info', `${nameOf(group)} lets go of a learner that nobody wants`, { group });
    return true;
  }

  /**
   * True: it has begun. Not soon again, also where it has come about: a node whose disk is slow says hello as ever, and loses the
   * leadership with the next writes (F37). Each time that it does, it waits twice as long.
   */
  async #handOver(shard: GroupId, to: ShardMember, seen: Membership): Promise<boolean> {
    const { settings, clock } = this.#tenure;
    if (shard === CONTROLLER_GROUP || !this.#options.steady(to.node)) return false;
    if (!seen.conf.voters.some((voter) => voter.id === to.replica)) return false;
    const last = this.#handOvers.get(shard);
    const before = last?.heir === to.replica ? last : { atMs: Number.NEGATIVE_INFINITY, pause_ms: 0 };
    const passedMs = clock.monotonicMs() - before.atMs;
    if (seen.leader === to.replica) {
      if (passedMs >= LED_WELL_MS) this.#handOvers.delete(shard);
      return false;
    }
    if (passedMs < before.pause_ms || !(await this.#options.confirm())) return false;
    const answer = await this.#ask(shard, seen, { kind: 'transfer', to: to.node });
    if (answer?.kind !== 'begun') return false;
    const pauseMs = Math.min(Math.max(settings.transferBackoffMs, 2 * before.pause_ms), HAND_OVER_PAUSE_MS_MAX);
    this.#handOvers.set(shard, { heir: to.replica, atMs: clock.monotonicMs(), pause_ms: pauseMs });
    return true;
  }

  /** Once it has left nobody tells it anything any more: so it removes its replicas first, unless it is away. */
  async #letGo(map: ShardMap, node: NodeId): Promise<void> {
    const { shards, settings } = this.#tenure;
    const asked = groupsOf(map).map(([group]) =>
      shards.leftoverReplicas(group, [{ node, replica: 0 }], settings.callTimeoutMs),
    );
    const remains = await Promise.all(asked);
    this.#tenure.throwIfEnded();
    if (remains.some(({ hosting, silent }) => hosting.length > 0 || (silent.length > 0 && this.#options.healthy(node))))
      return;
    const result = await this.#tenure.propose({ kind: 'remove_node', node });
    if (result.kind !== 'ok') return;
    const away = remains.some(({ silent }) => silent.length > 0);
    const how = away ? 'is away and leaves what it may still hold behind: it' : 'hosts nothing any more and';
    this.#tenure.event('info', `${node} ${how} has left the cluster`, { peer: node });
  }

  #view(): RebuildView {
    const state = this.#tenure.controller.state();
    const map = state.map();
    if (map === null) throw new Error('invariant: a map that was there is gone');
    const { healthy, downForMs } = this.#options;
    const [changes, plan, settings] = [state.changes(), state.runningPlan(), state.settings()];
    return rebuildView({ map, changes, plan, settings, healthy, downForMs, backedOff: this.#shunned() });
  }
}

const namesOf = (members: readonly ShardMember[]): string => members.map(({ node }) => node).join(', ');
const nameOf = (group: GroupId): string => (group === CONTROLLER_GROUP ? 'the controller' : shardName(group));
