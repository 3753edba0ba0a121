/**
 * Manages group membership on the controller leader: runs each membership change in the log, starts automatic repairs
 * and rebuilds, and removes drained nodes. Only timeouts and backoffs are kept in memory; a new leader restarts them.
 */

import type { GroupId, NodeId } from '../../raft/index.js';
import { LeaderScope } from '../leader-scope.js';
import type { MemberChange, MemberProposal } from '../model/member-change.js';
import { CONTROLLER_GROUP, groupName, groupOf, groupsOf, type ShardMap } from '../model/shard-map.js';
import { type ChangeFailure, ChangeRun } from './change-run.js';
import { GroupChecker } from './group-checker.js';
import { InPlaceRebuilder } from './in-place-rebuilder.js';
import { type MemberDriverOptions, proposeChange } from './member-context.js';
import { drainedNodes, nextRepair } from './member-repair.js';
import { NodeReplacer } from './node-replacer.js';
import { nextRebuild, type RebuildView, rebuildView } from './rebuild.js';
import { nextPlannedResize } from './resizing.js';
import { SpaceBackoff } from './space-backoff.js';

/** How long placement prefers other nodes to one that had no disk space for a replica. */
const NO_SPACE_BACKOFF_MS = 30_000;

export class MemberDriver {
  readonly #options: MemberDriverOptions;
  #scope: LeaderScope | null = null;

  constructor(options: MemberDriverOptions) {
    this.#options = options;
  }

  start(): void {
    if (this.#scope !== null) return;
    this.#scope = new LeaderScope(this.#options);
    new MemberReconciler(this.#scope, this.#options).start();
  }

  /** Stops sending and proposing immediately. */
  stop(): void {
    this.#scope?.end();
    this.#scope = null;
  }
}

class MemberReconciler {
  readonly #scope: LeaderScope;
  readonly #options: MemberDriverOptions;
  readonly #checker: GroupChecker;
  readonly #replacer: NodeReplacer;
  readonly #rebuilder: InPlaceRebuilder;
  readonly #spaceBackoff: SpaceBackoff;
  readonly #runs = new Map<GroupId, ChangeRun>();
  /** Until when each node receives no replicas automatically. */
  readonly #nodeBackoffs = new Map<NodeId, number>();
  /** Until when each group gets no automatic changes other than rebuilds. */
  readonly #groupBackoffs = new Map<GroupId, number>();
  #wake = (): void => {};

  constructor(scope: LeaderScope, options: MemberDriverOptions) {
    this.#scope = scope;
    this.#options = options;
    this.#checker = new GroupChecker(scope, options);
    this.#replacer = new NodeReplacer(scope, options);
    this.#spaceBackoff = new SpaceBackoff(scope.clock);
    this.#rebuilder = new InPlaceRebuilder(scope, options, this.#spaceBackoff);
  }

  start(): void {
    this.#wake = this.#scope.reconcileOnChange(() => {
      for (const { group } of this.#scope.controller.state().changes()) void this.#runChange(group);
    });
    void this.#repairLoop();
  }

  async #runChange(group: GroupId): Promise<void> {
    if (this.#runs.has(group)) return;
    const run = new ChangeRun(this.#scope, this.#options, group, (failure) => this.#backOff(group, failure));
    this.#runs.set(group, run);
    await this.#scope.supervise(`membership change of ${groupName(group)}`, run.run());
    this.#runs.delete(group);
    this.#wake();
  }

  #backOff(group: GroupId, { avoidNodes, avoidGroup, outOfSpace }: ChangeFailure): void {
    const untilMs = this.#scope.clock.monotonicMs() + this.#scope.settings.placementBackoffMs;
    // Space may return at any time, so that wait starts short.
    for (const node of avoidNodes)
      this.#nodeBackoffs.set(node, outOfSpace ? this.#spaceBackoff.fail(group, node) : untilMs);
    if (avoidGroup === true) this.#groupBackoffs.set(group, untilMs);
  }

  /** Deletes expired backoffs and returns the keys of the others. */
  #unexpired<Key>(backoffs: Map<Key, number>): Key[] {
    const nowMs = this.#scope.clock.monotonicMs();
    for (const [key, untilMs] of backoffs) if (untilMs <= nowMs) backoffs.delete(key);
    return [...backoffs.keys()];
  }

  async #repairLoop(): Promise<void> {
    while (!this.#scope.ended) {
      await this.#scope.sleep(this.#scope.settings.repairIntervalMs);
      await this.#scope.supervise('membership repair', this.#repair());
    }
  }

  async #repair(): Promise<void> {
    const map = this.#scope.controller.state().map();
    if (map === null) return;
    for (const node of drainedNodes(map)) await this.#removeNode(map, node);
    await this.#replacer.advance(map);
    await this.#rebuilder.advance(this.#view());
    const view = this.#view();
    // Stalled and lagging changes may never end, so they must not block others.
    const active = view.changes.filter(({ group }) => {
      const run = this.#runs.get(group);
      return run === undefined || (!run.isStalled && run.laggingNodes.length === 0);
    });
    const proposal = this.#nextProposal(view, active);
    if (proposal !== null && (await this.#fits(view.map, proposal)))
      await proposeChange(this.#scope, view.map, proposal);
    else if (active.length === 0) await this.#checker.checkIfDue(view);
  }

  /**
   * Checks the disk space for a new replica. Drains and other rebuilds are worth a try in any case: a cluster whose
   * disks are all nearly full would otherwise never regain its redundancy.
   */
  async #fits(map: ShardMap, { group, add, remove, rebuild, replicas }: MemberProposal): Promise<boolean> {
    const [node] = add;
    if (node === undefined || group === CONTROLLER_GROUP || rebuild || replicas !== undefined) return true;
    const inPlace = groupOf(map, group)!.rebuilds?.find((each) => each.node === node);
    if (inPlace === undefined ? remove.some((each) => map.draining.includes(each)) : !inPlace.outOfSpace) return true;
    const fits = await this.#options.fits(map, group, node);
    this.#scope.throwIfEnded();
    if (fits === null) return inPlace === undefined;
    if (fits) return true;
    this.#spaceBackoff.postpone(group, node);
    const untilMs = this.#scope.clock.monotonicMs() + NO_SPACE_BACKOFF_MS;
    this.#nodeBackoffs.set(node, Math.max(untilMs, this.#nodeBackoffs.get(node) ?? 0));
    return false;
  }

  /**
   * Changes run one at a time, since each copies a whole shard. Rebuilds may overlap, because until they finish another
   * failure could cost a group its quorum.
   */
  #nextProposal(view: RebuildView, active: readonly MemberChange[]): MemberProposal | null {
    const { rebuildsMax } = this.#scope.settings;
    const addition = active.length < rebuildsMax ? this.#rebuilder.nextAddition(view) : null;
    if (addition !== null) return addition;
    const mayRebuild = active.length < rebuildsMax && active.every((change) => change.rebuild === true);
    const rebuild = mayRebuild ? nextRebuild(view) : null;
    if (rebuild !== null || active.length > 0) return rebuild;
    const skipped = [...this.#unexpired(this.#groupBackoffs), ...this.#rebuilder.reservedGroups(view)];
    const available = { ...view, busy: new Set([...view.busy, ...skipped]) };
    return nextPlannedResize(available, this.#scope.controller.state().runningPlan()) ?? nextRepair(available);
  }

  /** A removed node receives no more map updates, so it must delete its replicas first, unless it is unreachable. */
  async #removeNode(map: ShardMap, node: NodeId): Promise<void> {
    const { shards, settings } = this.#scope;
    const leftovers = await Promise.all(
      groupsOf(map).map(([group]) => shards.leftoverReplicas(group, [{ node, replica: 0 }], settings.callTimeoutMs)),
    );
    this.#scope.throwIfEnded();
    const unconfirmed = leftovers.some(({ silent }) => silent.length > 0);
    if (leftovers.some(({ hosting }) => hosting.length > 0) || (unconfirmed && this.#options.healthy(node))) return;
    const result = await this.#scope.propose({ kind: 'remove_node', node });
    if (result.kind !== 'ok') return;
    const detail = unconfirmed ? 'it is unreachable and may still hold data' : 'it hosts no replicas';
    this.#scope.event('info', `${node} has left the cluster; ${detail}`, { peer: node });
  }

  #view(): RebuildView {
    const state = this.#scope.controller.state();
    const map = state.map();
    if (map === null) throw new Error('invariant: the shard map disappeared');
    const { healthy, downForMs } = this.#options;
    const [changes, plan, settings] = [state.changes(), state.runningPlan(), state.settings()];
    const lagging = [...this.#runs.values()].flatMap((run) => run.laggingNodes);
    const backedOff = new Set([...this.#unexpired(this.#nodeBackoffs), ...lagging, ...this.#options.fullNodes(map)]);
    return rebuildView({ map, changes, batches: state.batches(), plan, settings, healthy, downForMs, backedOff });
  }
}
