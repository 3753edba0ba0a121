/**
 * Runs member drivers against an in-memory controller and fake groups, in simulated time with scripted faults. A group
 * is just a Raft configuration. Every configuration change is checked to keep a quorum and never re-add a replica id.
 */

import { nextConf } from '../../../src/raft/core/membership/confchange.ts';
import {
  type ConfChange,
  type ConfState,
  type GroupId,
  index,
  type NodeId,
  type ReplicaId,
  term,
} from '../../../src/raft/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import {
  type Capacity,
  type ControllerCommand,
  type ControllerPort,
  type ControllerProposalOutcome,
  type ControllerView,
  type DriverSettings,
  groupOf,
  groupsOf,
  type LearnerProgress,
  type LeftoverReplicas,
  MemberDriver,
  type MemberStep,
  type MemberStepResponse,
  type Membership,
  type ShardMap,
  type ShardMember,
  type ShardPort,
  ShardUnavailable,
} from '../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { MemoryController, nodesOf } from './memory-controller.ts';
import type { Fault } from './plan-world.ts';

export interface MemberCall {
  /** Sequence number across all drivers, from 1. */
  readonly number: number;
  /** `propose change_members`, `membership`, `step transfer`, `confirm`, … */
  readonly what: string;
  readonly group: GroupId;
  readonly handle: MemberDriverHandle;
}

interface MemberDriverHandle {
  readonly driver: MemberDriver;
  /** The stale state it sees after being isolated; null while it leads. */
  cutOff: ControllerView | null;
}

interface FakeGroup {
  readonly id: GroupId;
  conf: ConfState;
  confIndex: number;
  leader: ReplicaId;
  term: number;
  /** Removed replicas. */
  readonly left: Set<ReplicaId>;
}

interface FakeReplica {
  readonly id: ReplicaId;
  readonly sinceMs: number;
  working: boolean;
}

const NO_FAULT: Fault = {};
/** Time for a learner to catch up. */
const CATCH_UP_MS = 150;
const LEAVE_JOINT_MS = 10;
/** Time for a node to act on a new map. */
const FOLLOW_MS = 20;
const ELECTION_MS = 100;

export class MemberWorld {
  readonly scheduler = new SimScheduler();
  readonly clock = new SimClock(this.scheduler);
  readonly random = new SeededRandom(1);
  readonly controller: MemoryController;
  readonly groups = new Map<GroupId, FakeGroup>();
  readonly calls: string[] = [];
  /** Event trace, shown on failure. */
  readonly trace: string[] = [];
  /** Chooses the fault for each call; tests replace it. */
  fault: (call: MemberCall) => Fault = () => NO_FAULT;
  leader: MemberDriverHandle | null = null;
  /** Nodes that their groups can reach but the drivers cannot. */
  readonly hidden = new Set<NodeId>();
  /** Reachable nodes whose new replicas fail. */
  readonly broken = new Set<NodeId>();
  /** The value reported as `Membership.settled`. */
  settled: (group: GroupId) => boolean = () => true;
  /** Progress of a working learner of the given age. */
  progress: (node: NodeId, ageMs: number) => Omit<LearnerProgress, 'id'> = (_, ageMs) =>
    ageMs < CATCH_UP_MS ? { match: 0, behind: 100, frames: 0 } : { match: 100, behind: 0, frames: 0 };
  /** The size of a replica of each shard. Default: 0. */
  readonly shardBytes = new Map<GroupId, number>();
  /** What each node can hold. Default: unlimited. */
  readonly limits = new Map<NodeId, { readonly bytes: number; readonly replicas: number }>();
  /** Called when a node has created a replica, which takes its full size at once. */
  onReplica: (node: NodeId, group: GroupId) => void = () => {};
  /** Called with every new configuration of a group, including joint ones. */
  onConf: (group: GroupId, conf: ConfState) => void = () => {};
  readonly #settings: Partial<DriverSettings>;
  readonly #downSinceMs = new Map<NodeId, number>();
  readonly #replicas = new Map<NodeId, Map<GroupId, FakeReplica>>();
  #number = 0;
  #index = 100;

  constructor(controller: MemoryController, settings: Partial<DriverSettings>) {
    this.controller = controller;
    this.#settings = settings;
    for (const { id } of controller.map.nodes) this.#replicas.set(id, new Map());
    for (const [group] of groupsOf(controller.map)) this.formGroup(group);
    controller.machine.onChange(() => this.#follow());
  }

  /** Starts a group on the members that the map lists. */
  formGroup(group: GroupId): void {
    const { members } = groupOf(this.controller.map, group)!;
    const voters = members.map(({ node, replica }) => ({ node, id: replica }));
    const conf = { voters, outgoing: [], learners: [], learnersNext: [], autoLeave: false };
    this.groups.set(group, { id: group, conf, confIndex: 1, leader: voters[0]!.id, term: 1, left: new Set() });
    for (const { node, replica } of members) this.#hold(node, group, replica, -CATCH_UP_MS);
  }

  /** Creates `nodes` nodes that host `shards` shards, and `spareNodes` empty nodes. */
  static async make(
    nodes: number,
    shards: number,
    spareNodes: number,
    settings: Partial<DriverSettings> = {},
  ): Promise<MemberWorld> {
    const controller = await MemoryController.cluster(nodes, shards);
    for (const node of nodesOf(nodes + spareNodes).slice(nodes)) controller.apply({ kind: 'register_node', node });
    return new MemberWorld(controller, settings);
  }

  // Nodes

  goDown(node: NodeId): void {
    this.#record(`${node} goes down`);
    this.#downSinceMs.set(node, this.clock.monotonicMs());
  }

  comeBack(node: NodeId): void {
    this.#record(`${node} comes back`);
    this.#downSinceMs.delete(node);
    this.#followSoon(node);
  }

  isUp(node: NodeId): boolean {
    return !this.#downSinceMs.has(node);
  }

  #isReachable(node: NodeId): boolean {
    return this.isUp(node) && !this.hidden.has(node);
  }

  holds(node: NodeId, group: GroupId): boolean {
    return this.#replicas.get(node)?.has(group) === true;
  }

  #hold(node: NodeId, group: GroupId, id: ReplicaId, sinceMs: number): void {
    const held = this.#replicas.get(node) ?? new Map<GroupId, FakeReplica>();
    this.#replicas.set(node, held);
    held.set(group, { id, sinceMs, working: !this.broken.has(node) });
    this.onReplica(node, group);
  }

  groupsOn(node: NodeId): GroupId[] {
    return [...(this.#replicas.get(node)?.keys() ?? [])];
  }

  usedBytes(node: NodeId): number {
    return this.groupsOn(node).reduce((sum, group) => sum + (this.shardBytes.get(group) ?? 0), 0);
  }

  spareBytes(node: NodeId): number {
    return (this.limits.get(node)?.bytes ?? 2 ** 50) - this.usedBytes(node);
  }

  measure(map: ShardMap): Capacity {
    const diskOf = (node: NodeId) => ({
      spareBytes: this.spareBytes(node),
      replicas: this.groupsOn(node).map((group) => ({
        group,
        bytes: this.shardBytes.get(group) ?? 0,
        copyBytes: this.shardBytes.get(group) ?? 0,
      })),
    });
    return {
      map,
      disks: new Map(map.nodes.filter(({ id }) => this.#isReachable(id)).map(({ id }) => [id, diskOf(id)])),
      maxReplicas: (node) => this.limits.get(node)?.replicas ?? Number.POSITIVE_INFINITY,
      describeExcess: (node, replicas) => `${node} would host ${replicas} replicas`,
    };
  }

  /** Creates and removes replicas to match the map, as nodes would. */
  #follow(): void {
    for (const { id } of this.controller.map.nodes) this.#followSoon(id);
  }

  #followSoon(node: NodeId): void {
    this.scheduler.after(FOLLOW_MS, () => {
      const { map } = this.controller;
      if (!this.isUp(node) || map.gone.includes(node)) return;
      const wanted = new Map<GroupId, ReplicaId>();
      for (const [group, { members, joining }] of groupsOf(map))
        for (const member of [...members, ...joining]) if (member.node === node) wanted.set(group, member.replica);
      const held = this.#replicas.get(node);
      for (const [group, { id }] of held ?? []) if (id !== wanted.get(group)) held!.delete(group);
      for (const [group, id] of wanted) if (!this.holds(node, group)) this.#hold(node, group, id, this.scheduler.nowMs);
    });
  }

  #replicaOf(group: GroupId, { node, id }: { readonly node: NodeId; readonly id: ReplicaId }): FakeReplica | null {
    const replica = this.isUp(node) ? this.#replicas.get(node)?.get(group) : undefined;
    return replica?.id === id && replica.working ? replica : null;
  }

  // Groups

  #countLive(group: GroupId, list: ConfState['voters']): number {
    return list.filter((member) => this.#replicaOf(group, member) !== null).length;
  }

  #hasQuorum({ id, conf }: FakeGroup): boolean {
    return [conf.voters, conf.outgoing].every(
      (list) => list.length === 0 || this.#countLive(id, list) * 2 > list.length,
    );
  }

  /** Elects a leader if needed. Returns null without a quorum. */
  #withLeader(id: GroupId): FakeGroup | null {
    const group = this.groups.get(id);
    if (group === undefined || !this.#hasQuorum(group)) return null;
    const voters = group.conf.voters.filter((voter) => this.#replicaOf(id, voter) !== null);
    if (!voters.some((voter) => voter.id === group.leader)) this.#lead(group, voters[0]!.id);
    return group;
  }

  #lead(group: FakeGroup, leader: ReplicaId): void {
    group.leader = leader;
    group.term++;
    this.#record(`group ${group.id} is led by ${leader}`);
    // A new controller leader means a new driver.
    if (group.id !== 0) return;
    this.crash();
    this.scheduler.after(ELECTION_MS, () => this.elect());
  }

  /** Delivers a step directly, like a late message from an earlier driver. */
  deliverStep(id: GroupId, step: MemberStep): MemberStepResponse | null {
    return this.#step(id, this.groups.get(id)!.confIndex, step);
  }

  membershipOf(id: GroupId): Membership {
    const membership = this.#membership(id);
    if (membership === null) throw new Error(`group ${id} has no leader`);
    return membership;
  }

  #membership(id: GroupId): Membership | null {
    const group = this.#withLeader(id);
    if (group === null) return null;
    const learners = group.conf.learners.map((member) => ({ id: member.id, ...this.#progress(id, member) }));
    const { conf, leader } = group;
    return {
      conf,
      confIndex: index(group.confIndex),
      settled: this.settled(id),
      leader,
      term: term(group.term),
      learners,
      silent: [],
    };
  }

  #progress(group: GroupId, member: { readonly node: NodeId; readonly id: ReplicaId }): Omit<LearnerProgress, 'id'> {
    const replica = this.#replicaOf(group, member);
    if (replica === null) return { match: 0, behind: 100, frames: 0 };
    return this.progress(member.node, this.scheduler.nowMs - replica.sinceMs);
  }

  #step(id: GroupId, confIndex: number, step: MemberStep): MemberStepResponse | null {
    const group = this.#withLeader(id);
    if (group === null) return null;
    const refused = (detail: string): MemberStepResponse => {
      this.#record(`group ${id} refuses ${step.kind}: ${detail}`);
      return { kind: 'rejected', detail };
    };
    if (confIndex !== group.confIndex) return refused('outdated');
    if (step.kind === 'transfer') {
      const successor = group.conf.voters.find(({ node }) => node === step.to);
      if (successor === undefined || this.#replicaOf(id, successor) === null)
        return refused(`${step.to} does not answer`);
      this.scheduler.after(LEAVE_JOINT_MS, () => this.#lead(group, successor.id));
      return { kind: 'begun' };
    }
    if (step.kind !== 'change') return refused('no step to take');
    const why = this.#checkChange(group, step.change);
    if (why !== null) return refused(why);
    this.#switch(group, step.change);
    if (group.conf.outgoing.length > 0) this.#leaveJoint(group);
    return { kind: 'begun' };
  }

  #checkChange(group: FakeGroup, change: ConfChange): string | null {
    if (group.conf.outgoing.length > 0) return 'a change is in progress';
    const after = new Map(group.conf.voters.map((voter) => [voter.id, voter]));
    for (const step of change.steps) {
      if (step.op === 'remove') after.delete(step.id);
      else if (step.op === 'add_voter') after.set(step.member.id, step.member);
      if (step.op !== 'add_voter') continue;
      if (this.#progress(group.id, step.member).behind > 0) return 'a learner is behind';
    }
    const voters = [...after.values()];
    if (this.#countLive(group.id, voters) * 2 <= voters.length) return 'a majority of those left does not answer';
    const next = nextConf(group.conf, change);
    return next.ok ? null : next.detail;
  }

  #leaveJoint(group: FakeGroup): void {
    this.scheduler.after(LEAVE_JOINT_MS, () => {
      if (this.#hasQuorum(group)) this.#switch(group, { steps: [], transition: 'auto' });
      else this.#leaveJoint(group);
    });
  }

  #switch(group: FakeGroup, change: ConfChange): void {
    const next = nextConf(group.conf, change);
    if (!next.ok) throw new Error(next.detail);
    const known = (conf: ConfState): Set<ReplicaId> =>
      new Set([...conf.voters, ...conf.outgoing, ...conf.learners].map(({ id }) => id));
    const [before, after] = [known(group.conf), known(next.conf)];
    for (const id of before) if (!after.has(id)) group.left.add(id);
    group.conf = next.conf;
    group.confIndex = ++this.#index;
    const text = (list: ConfState['voters']): string => list.map(({ node, id }) => `${node}/${id}`).join(' ');
    const { voters, outgoing, learners } = group.conf;
    this.#record(`group ${group.id} is [${text(voters)}] [${text(outgoing)}] [${text(learners)}]`);
    for (const id of after) if (group.left.has(id)) this.#fail(`replica ${id} of group ${group.id} was re-added`);
    if (!this.#hasQuorum(group)) this.#fail(`group ${group.id} has lost its majority`);
    this.onConf(group.id, group.conf);
  }

  // Drivers

  elect(): MemberDriverHandle {
    if (this.leader !== null) this.crash();
    const handle = { cutOff: null } as MemberDriverHandle & { driver: MemberDriver };
    handle.driver = new MemberDriver({
      isStopping: () => false,
      clock: this.clock,
      shards: this.#shardPort(handle),
      controller: this.#controllerPort(handle),
      event: (level, text) => this.#record(`${level}: ${text}`),
      healthy: (node) => this.#isReachable(node),
      downForMs: (node) => this.#downForMs(node),
      corruptReplicas: () => [],
      unfitReplicas: () => [],
      keepsUp: () => true,
      measure: async (map) => this.measure(map),
      isNearlyFull: (node) => this.spareBytes(node) < 0,
      claimants: () => [],
      duplicates: () => [],
      servesClients: () => false,
      steady: (node) => this.#isReachable(node),
      confirm: () => this.#call(handle, 'confirm', 0, 500, () => handle.cutOff === null, false),
      settings: this.#settings,
    });
    this.leader = handle;
    this.#record('a new driver starts');
    handle.driver.start();
    return handle;
  }

  #downForMs(node: NodeId): number | null {
    const sinceMs = this.#downSinceMs.get(node);
    return sinceMs === undefined ? null : this.clock.monotonicMs() - sinceMs;
  }

  crash(): void {
    this.leader?.driver.stop();
    this.cutOff();
  }

  /** Deposes the leader without stopping it, so that it keeps acting on stale state. */
  cutOff(): void {
    if (this.leader === null) return;
    const { machine } = this.controller;
    const [map, changes, settings] = [machine.map(), machine.changes(), machine.settings()];
    this.leader.cutOff = {
      map: () => map,
      runningPlan: () => null,
      batches: () => [],
      changes: () => changes,
      verification: () => undefined,
      tombstones: () => new Map(),
      settings: () => settings,
    };
    this.leader = null;
  }

  #faultFor(what: string, group: GroupId, handle: MemberDriverHandle): Fault {
    this.calls.push(what);
    return this.fault({ number: ++this.#number, what, group, handle });
  }

  #latency(): number {
    return this.random.between(0.5, 3);
  }

  apply(command: ControllerCommand) {
    const result = this.controller.apply(command, this.clock.monotonicMs());
    this.#record(`${JSON.stringify(command)}: ${result.kind}`);
    return result;
  }

  #controllerPort(handle: MemberDriverHandle): ControllerPort {
    return {
      state: () => handle.cutOff ?? this.controller.machine,
      onChange: (listener) => this.controller.machine.onChange(() => handle.cutOff === null && listener()),
      propose: (command) => {
        const unknown: ControllerProposalOutcome = { kind: 'unknown' };
        const work = (): ControllerProposalOutcome => {
          if (handle.cutOff !== null) return { kind: 'rejected' };
          return { kind: 'applied', result: this.apply(command), index: this.controller.index };
        };
        // An entry already in the log is applied even if its proposer was deposed.
        const late = (): void => void this.apply(command);
        return this.#call(handle, `propose ${command.kind}`, 0, 500, work, unknown, late);
      },
    };
  }

  /** Resolves to `onTimeout` if no response arrives in time. */
  #call<T>(
    handle: MemberDriverHandle,
    what: string,
    group: GroupId,
    timeoutMs: number,
    work: () => T | null,
    onTimeout: T,
    late: () => void = work,
  ): Promise<T> {
    return new Promise<T>((resolve) => {
      const fault = this.#faultFor(what, group, handle);
      const timer = this.scheduler.after(timeoutMs, () => resolve(onTimeout));
      if (fault.duplicateAfterMs !== undefined) this.scheduler.after(fault.duplicateAfterMs, late);
      if (fault.request === 'lost') return;
      this.scheduler.after(this.#latency(), () => {
        const done = work();
        if (done === null || fault.response === 'lost') return;
        this.scheduler.after(this.#latency(), () => {
          timer.cancel();
          resolve(done);
        });
      });
    });
  }

  async #callGroup<T>(
    handle: MemberDriverHandle,
    what: string,
    group: GroupId,
    timeoutMs: number,
    work: () => T | null,
  ) {
    const response = await this.#call<T | null>(handle, what, group, timeoutMs, work, null);
    if (response === null) throw new ShardUnavailable(`group ${group} did not answer ${what}`);
    return response;
  }

  #shardPort(handle: MemberDriverHandle): ShardPort {
    const none = (): Promise<never> => Promise.reject(new ShardUnavailable('no slots here'));
    return {
      // Not used by the member driver.
      slotCommand: none,
      copy: none,
      cutOver: none,
      splitStep: none,
      slotStats: none,
      purged: none,
      ready: none,
      probeCommit: none,
      probeWritable: none,
      expediteCleanup: none,
      membership: (group, timeoutMs) =>
        this.#callGroup(handle, 'membership', group, timeoutMs, () => this.#membership(group)),
      memberStep: (group, confIndex, step, timeoutMs) =>
        this.#callGroup(handle, `step ${step.kind}`, group, timeoutMs, () => this.#step(group, confIndex, step)),
      isReplicaHealthy: (group, member, timeoutMs) =>
        this.#call<boolean | null>(handle, 'sound', group, timeoutMs, () => this.#isWorking(group, member), null),
      leftoverReplicas: (group, members, timeoutMs) => {
        const silent: LeftoverReplicas = { hosting: [], silent: members.map(({ node }) => node) };
        return this.#call(handle, 'remains', group, timeoutMs, () => this.#leftovers(group, members), silent);
      },
    };
  }

  #isWorking(group: GroupId, { node, replica }: ShardMember): boolean | null {
    if (!this.#isReachable(node)) return null;
    const held = this.#replicas.get(node)?.get(group);
    return held?.id === replica && held.working;
  }

  #leftovers(group: GroupId, members: readonly ShardMember[]): LeftoverReplicas {
    const nodes = members.map(({ node }) => node);
    const up = nodes.filter((node) => this.isUp(node));
    return {
      hosting: up.filter((node) => this.holds(node, group)),
      silent: nodes.filter((node) => !this.isUp(node)),
    };
  }

  // Waiting and assertions

  async until(condition: () => boolean, what: string, limitMs = 300_000): Promise<void> {
    const held = await this.scheduler.runWhile(() => !condition(), this.scheduler.nowMs + limitMs);
    if (!held) this.#fail(what);
  }

  /** True if no change is in flight and every group matches the map. */
  isSettled(): boolean {
    if (this.controller.machine.changes().length > 0) return false;
    return [...this.groups.values()].every(({ id, conf }) => {
      const { members, joining } = groupOf(this.controller.map, id)!;
      const same = (list: readonly number[], other: readonly number[]): boolean => `${list}` === `${other}`;
      const sorted = (ids: readonly number[]): number[] => [...ids].sort((a, b) => a - b);
      return (
        joining.length === 0 &&
        conf.outgoing.length === 0 &&
        conf.learners.length === 0 &&
        same(sorted(conf.voters.map((voter) => voter.id)), sorted(members.map((member) => member.replica)))
      );
    });
  }

  nodesOf(group: GroupId): string[] {
    return groupOf(this.controller.map, group)!
      .members.map(({ node }) => node)
      .sort();
  }

  /** Asserts that running nodes host exactly the replicas in the map. */
  expectConsistent(): void {
    if (!this.isSettled()) this.#fail('groups do not match the map');
    for (const { id: node } of this.controller.map.nodes) {
      if (!this.isUp(node)) continue;
      for (const group of this.groups.keys()) {
        const named = this.nodesOf(group).includes(node);
        if (named !== this.holds(node, group)) this.#fail(`${node} ${named ? 'lacks' : 'keeps'} group ${group}`);
      }
    }
  }

  #record(what: string): void {
    this.trace.push(`${this.scheduler.nowMs.toFixed(0)} ${what}`);
  }

  #fail(what: string): never {
    throw new Error(`${what}; ${this.trace.slice(-40).join('; ')}`);
  }
}
