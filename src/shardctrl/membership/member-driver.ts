/**
 * Manages group membership on the controller leader: runs each membership change in the log, starts automatic repairs
 * and rebuilds, and removes drained nodes. Only timeouts and backoffs are kept in memory; a new leader restarts them.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { LeaderScope, type Obstacle } from '../leader-scope.ts';
import type { MemberChange } from '../model/member-change.ts';
import {
  CONTROLLER_GROUP,
  fanOutIntervalMs,
  groupName,
  groupsOf,
  rebuildsOf,
  type ShardMap,
} from '../model/shard-map.ts';
import { type ChangeFailure, ChangeRun } from './change-run.ts';
import { GroupChecker } from './group-checker.ts';
import type { Capacity } from './headroom.ts';
import { InPlaceRebuilder } from './in-place-rebuilder.ts';
import { type MemberDriverOptions, proposeChange } from './member-context.ts';
import { drainedNodes, firstAllowed, type NextChange, nextRepair } from './member-repair.ts';
import { mapAfter, moveLimits } from './move-limits.ts';
import { NodeReplacer } from './node-replacer.ts';
import { ObstacleTracker } from './obstacles.ts';
import { nextRebuild, type RebuildView, rebuildView } from './rebuild.ts';
import { nextPlannedResize } from './resizing.ts';
import { SpaceBackoff } from './space-backoff.ts';

/** How often the nodes' resources are measured while nothing changes, for warnings and for changes that wait for space. */
const MEASURE_INTERVAL_MS = 5_000;
/** Replacing a node takes three rounds of repairs before any data is copied. After each step, rounds come this often. */
const HURRY = { pauseMs: 100, forMs: 3_000 } as const;

/** Serves one leadership, and cannot be restarted. */
export class MemberDriver {
  readonly tracker: ObstacleTracker;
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
  /** Groups whose change in flight this driver has started. */
  readonly #moving = new Set<GroupId>();
  /** The latest measurement. It is fresh during the round of repairs that took it. */
  #measured: { capacity: Capacity; atMs: number; isFresh: boolean } | null = null;
  #nodeCount = 0;
  /** When the number of nodes was last seen to grow. Monotonic. */
  #joinedMs = 0;
  /** The latest map, if a node is being replaced in it. */
  #replacingMap: ShardMap | null = null;
  #hurryUntilMs = 0;
  #wake = (): void => {};
  /** Ends the pause after the current round of repairs. */
  #repairNow = (): void => {};

  constructor(options: MemberDriverOptions) {
    const scope = new LeaderScope(options);
    this.tracker = new ObstacleTracker(options.event);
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
      this.#hurryIfReplacing();
    });
    void this.#repairLoop();
  }

  /** The change that ends a replacement counts too, because the node then waits for its replicas. */
  #hurryIfReplacing(): void {
    const map = this.#scope.controller.state().map();
    const replacingMap = map?.replacing?.length ? map : null;
    if (replacingMap === this.#replacingMap) return;
    this.#replacingMap = replacingMap;
    this.hurry();
  }

  /** Starts a round of repairs now, and the next ones after short pauses. */
  hurry(): void {
    this.#hurryUntilMs = this.#scope.clock.monotonicMs() + HURRY.forMs;
    this.#repairNow();
  }

  /** Stops sending and proposing immediately. */
  stop(): void {
    this.#scope.end();
  }

  /** The changes in flight that make no progress, and those that cannot start. */
  get obstacles(): readonly Obstacle[] {
    const stalled = [...this.#runs.values()].flatMap(({ group, obstacle: reason }) =>
      reason === null ? [] : { task: `the membership change of ${groupName(group)}`, reason },
    );
    return [...this.tracker.obstacles, ...stalled];
  }

  async #runChange(group: GroupId): Promise<void> {
    if (this.#runs.has(group)) return;
    const run = new ChangeRun(this.#scope, this.#options, group, (failure) => this.#backOff(group, failure));
    this.#runs.set(group, run);
    await this.#scope.supervise(`membership change of ${groupName(group)}`, run.run());
    this.#runs.delete(group);
    this.#wake();
    if (this.#moving.delete(group)) this.#repairNow();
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
    const scope = this.#scope;
    await scope.sleep(scope.settings.repairIntervalMs);
    while (!scope.ended) {
      const moveEnded = new Promise<void>((resolve) => {
        this.#repairNow = resolve;
      });
      await scope.supervise('membership repair', this.#repair());
      if (scope.ended) return;
      // Each round asks every node for its disk use, so moves that end close together share the next round.
      const paced = Promise.all([moveEnded, scope.sleep(fanOutIntervalMs(scope.controller.state().map()))]);
      await Promise.race([paced, scope.sleep(this.#pauseMs())]);
    }
  }

  /** The pause between rounds ends early if the wait for more nodes does. */
  #pauseMs(): number {
    const { clock, settings, controller } = this.#scope;
    if (clock.monotonicMs() < this.#hurryUntilMs)
      return Math.max(HURRY.pauseMs, fanOutIntervalMs(controller.state().map()));
    const leftMs = Math.ceil(this.#joinedMs + settings.joinSettleMs - clock.monotonicMs());
    return leftMs > 0 ? Math.min(leftMs, settings.repairIntervalMs) : settings.repairIntervalMs;
  }

  async #repair(): Promise<void> {
    const map = this.#scope.controller.state().map();
    if (map === null) return;
    // A removed node cannot forward requests, so its clients must have left first. The node limits how long that takes.
    for (const node of drainedNodes(map)) if (!this.#options.servesClients(node)) await this.#removeNode(map, node);
    await this.#replacer.advance(map);
    await this.#rebuilder.advance(this.#view());
    if (this.#isMeasurementDue()) await this.#measure();
    else this.#measured!.isFresh = false;
    while (await this.#startNextChange());
    const view = this.#view();
    if (this.#activeChanges(view).length > 0) {
      this.tracker.obstacles = [];
      return;
    }
    const { capacity, isFresh } = this.#measured!;
    if (isFresh && capacity.map === view.map)
      this.tracker.update(view, capacity, this.#scope.controller.state().runningPlan());
    await this.#checker.checkIfDue(view);
  }

  #isMeasurementDue(): boolean {
    if (this.#measured === null) return true;
    const { capacity, atMs } = this.#measured;
    const { map } = capacity;
    return (
      map !== this.#scope.controller.state().map() ||
      map.nodes.some(({ id }) => this.#options.healthy(id) && !capacity.disks.has(id)) ||
      this.#scope.clock.monotonicMs() - atMs >= MEASURE_INTERVAL_MS
    );
  }

  async #measure(): Promise<void> {
    const map = this.#scope.controller.state().map()!;
    const capacity = await this.#options.measure(map);
    this.#scope.throwIfEnded();
    this.#measured = { capacity, atMs: this.#scope.clock.monotonicMs(), isFresh: true };
  }

  #activeChanges({ changes }: RebuildView): MemberChange[] {
    return changes.filter(({ group }) => this.#runs.get(group)?.isActive() !== false);
  }

  /** Returns true if a change has started. */
  async #startNextChange(): Promise<boolean> {
    const view = this.#view();
    const next = this.#nextChange(view);
    if (next === null || next === 'wait') return false;
    if (next.group !== CONTROLLER_GROUP && !this.#measured!.isFresh) {
      await this.#measure();
      return this.#startNextChange();
    }
    const hasStarted = await proposeChange(this.#scope, view.map, next);
    if (hasStarted) this.#moving.add(next.group);
    return hasStarted;
  }

  /** Repairs come first, because until they finish another failure could cost a group its quorum. */
  #nextChange(current: RebuildView): NextChange {
    const map = mapAfter(current.map, current.changes);
    const limits = (reserved: number) => moveLimits(map, this.#activeChanges(current), this.#scope.settings, reserved);
    const isGrowing = this.#isGrowing(map);
    const urgent = { ...current, map, limits: limits(1) };
    const repair = firstAllowed(urgent, this.#rebuilder.additions(urgent)) ?? nextRebuild(urgent);
    if (repair !== null) return repair;
    const skipped = [...this.#unexpired(this.#groupBackoffs), ...this.#rebuilder.reservedGroups(current)];
    const busy = new Set([...current.busy, ...skipped]);
    // Spreading does not wait for a stalled change or a rebuild that lacks space, because those may never end.
    const stalled = [...this.#runs.values()].flatMap((run) => (run.isActive() ? [] : run.group));
    const unfit = rebuildsOf(map).flatMap(({ group, node }) => (current.headroom?.lacks(node, group) ? group : []));
    const stuck = new Set([...stalled, ...unfit]);
    const view = { ...current, map, busy, limits: limits(0), moving: this.#moving, stuck, isGrowing };
    return nextPlannedResize(view, this.#scope.controller.state().runningPlan()) ?? nextRepair(view);
  }

  /** True if a node has joined recently, or may have because this driver is new. */
  #isGrowing({ nodes }: ShardMap): boolean {
    const nowMs = this.#scope.clock.monotonicMs();
    if (nodes.length > this.#nodeCount) this.#joinedMs = nowMs;
    this.#nodeCount = nodes.length;
    return nowMs - this.#joinedMs < this.#scope.settings.joinSettleMs;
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
    if (result.kind === 'ok' && unconfirmed)
      this.#scope.event('info', `${node} was unreachable at its removal, and may still hold data`, { peer: node });
  }

  #view(): RebuildView {
    const state = this.#scope.controller.state();
    const map = state.map();
    if (map === null) throw new Error('invariant: the shard map disappeared');
    const { healthy, downForMs, isStopping } = this.#options;
    const [changes, plan, settings] = [state.changes(), state.runningPlan(), state.settings()];
    const lagging = [...this.#runs.values()].flatMap((run) => run.laggingNodes);
    const stopping = map.nodes.map(({ id }) => id).filter(isStopping);
    const backedOff = new Set([...this.#unexpired(this.#nodeBackoffs), ...lagging, ...stopping]);
    return rebuildView({
      map,
      changes,
      plan,
      settings,
      healthy,
      downForMs,
      backedOff,
      capacity: this.#measured?.capacity,
    });
  }
}
