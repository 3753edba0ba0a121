/**
 * What operators ask: the cluster as it is, the map as it is or was, where a key lives, and plans. Answers have the JSON
 * shapes of http-api.md; whoever is asked gathers what other nodes know.
 */

import type { Clock, NodeId, ReplicaHost, Transport } from '../../raft/index.js';
import {
  type ControllerCommand,
  type ControllerResult,
  formatSlots,
  parseShardName,
  parseSlots,
  type ShardMap,
  type ShardPort,
  shardName,
  slotOfKey,
} from '../../shardctrl/index.js';
import type {
  AddNodeRequest,
  AdminService,
  ApiError,
  BalanceSettingsRequest,
  BalanceSettingsView,
  BalanceView,
  ClusterView,
  HotReport,
  LeaderView,
  LocateView,
  MapView,
  MembersRequest,
  MembersView,
  MoveRequest,
  NodeView,
  PlanAction,
  PlanRequest,
  PlanView,
  ReadinessView,
  ReceiptsView,
  ReshardRequest,
  Result,
  SettingsRequest,
  SettingsView,
  VerifyRequest,
  VerifyRunsView,
  VerifyView,
} from '../api/index.js';
import { CONTROLLER, type ControllerClient } from '../cluster/controller-client.js';
import type { MapResponse, PlanReport } from '../cluster/controller-methods.js';
import { controllerMachineOf } from '../cluster/controller-service.js';
import type { DiskSpaceGuard } from '../cluster/disk-space-guard.js';
import type { LeaderCache } from '../cluster/leader-cache.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import type { BalanceService } from '../load/balance-service.js';
import type { LoadMeter } from '../load/load-meter.js';
import type { LoadService } from '../load/load-service.js';
import type { AddressBook } from '../peers/address-book.js';
import type { JoinRegistrar } from '../peers/join-registrar.js';
import type { NodeLiveness } from '../peers/node-liveness.js';
import type { Rpc } from '../rpc/rpc.js';
import type { VerifyService } from '../verify/verify-service.js';
import { BalanceAdmin } from './balance-admin.js';
import { ClusterReporter } from './cluster-reporter.js';
import { MembersAdmin, noShard } from './members-admin.js';
import { limitsOf, PlanDrafts, wishOf } from './plan-drafts.js';
import { planView, receiptsView } from './plan-view.js';
import { SettingsAdmin } from './settings-admin.js';

export interface AdminServiceOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  /** The cluster's time, which plans are stamped with: this node's own may be hours off. */
  readonly nowMs: () => number;
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
  readonly controller: ControllerClient;
  readonly hello: NodeLiveness;
  readonly room: DiskSpaceGuard;
  readonly rpc: Rpc;
  readonly transport: Transport;
  readonly shards: ShardPort;
  readonly book: AddressBook;
  readonly joiner: JoinRegistrar;
  readonly meter: LoadMeter;
  readonly loads: LoadService;
  readonly balance: BalanceService;
  readonly controllerNodes: () => readonly NodeId[];
  readonly verifier: VerifyService;
  readonly failed: (error: unknown) => void;
}

const ok = <T>(value: T): Result<T> => ({ ok: true, value });
const fail = (error: ApiError): { ok: false; error: ApiError } => ({ ok: false, error });

export class AdminServiceImpl implements AdminService {
  readonly #options: AdminServiceOptions;
  readonly #reporter: ClusterReporter;
  readonly #members: MembersAdmin;
  readonly #settings: SettingsAdmin;
  readonly #drafts: PlanDrafts;
  readonly #balance: BalanceAdmin;

  constructor(options: AdminServiceOptions) {
    this.#options = options;
    this.#reporter = new ClusterReporter(options);
    this.#members = new MembersAdmin(options);
    this.#settings = new SettingsAdmin(options.controller);
    const { clock, shards, controller } = options;
    this.#drafts = new PlanDrafts({
      clock,
      shards,
      controller,
      map: (timeoutMs) => this.#freshMap(timeoutMs),
      down: () => this.#down(),
    });
    this.#balance = new BalanceAdmin({
      ...options,
      drafts: this.#drafts,
      down: () => this.#down(),
      start: (command, timeoutMs) => this.#command(command, timeoutMs),
    });
  }

  async cluster(timeoutMs: number): Promise<Result<ClusterView>> {
    const map = this.#options.maps.map;
    return map === null ? fail(this.#noMap()) : ok(await this.#reporter.report(map, timeoutMs));
  }

  async map(epoch: number | null, waitEpoch: number | null, timeoutMs: number): Promise<Result<MapView>> {
    const { maps, controller } = this.#options;
    if (epoch !== null) {
      const known = this.#knownMap(epoch);
      if (known !== null) return ok(mapView(known));
      const answer = await controller.map(epoch, timeoutMs);
      if (answer === 'missing')
        return fail({ code: 'not_found', detail: `there is no epoch ${epoch}; the newest is ${maps.epoch}` });
      return answer === null ? fail(this.#controllerAway('unavailable')) : ok(mapView(answer.map));
    }
    if (waitEpoch !== null && maps.epoch < waitEpoch) await this.#waitForEpoch(waitEpoch, timeoutMs);
    return maps.map === null ? fail(this.#noMap()) : ok(mapView(maps.map));
  }

  /** An epoch never changes once it has been made: whoever has it need not ask. */
  #knownMap(epoch: number): ShardMap | null {
    const { maps, host } = this.#options;
    if (maps.map?.epoch === epoch) return maps.map;
    const replica = host.get(CONTROLLER);
    if (replica === undefined || replica.damage !== null) return null;
    return controllerMachineOf(replica).mapAt(epoch);
  }

  #waitForEpoch(epoch: number, timeoutMs: number): Promise<void> {
    const { maps, clock } = this.#options;
    return new Promise((resolve) => {
      const timer = clock.after(timeoutMs, () => settle());
      const unsubscribe = maps.onChange(() => {
        if (maps.epoch >= epoch) settle();
      });
      const settle = (): void => {
        timer.cancel();
        unsubscribe();
        resolve();
      };
    });
  }

  locate(key: Buffer): Result<LocateView> {
    const { maps, leaders } = this.#options;
    if (maps.map === null) return fail(this.#noMap());
    const slot = slotOfKey(key);
    const shard = maps.ownerOf(slot);
    return ok({
      slot,
      shard: shardName(shard),
      leader: leaders.leaderOf(shard),
      members: maps.membersOf(shard),
      epoch: maps.epoch,
    });
  }

  async reshard(request: ReshardRequest, timeoutMs: number): Promise<Result<PlanView>> {
    const { clock } = this.#options;
    const deadlineMs = clock.monotonicMs() + timeoutMs;
    const wish = wishOf(request);
    if (!wish.ok) return wish;
    if (request.dry_run) return this.#drafts.reshard(wish.value, limitsOf(request), timeoutMs);
    const figures = await this.#drafts.figures(wish.value, timeoutMs);
    if (!figures.ok) return figures;
    const leftMs = Math.max(1, deadlineMs - clock.monotonicMs());
    const command = {
      kind: 'reshard',
      ...wish.value,
      figures: figures.value,
      downNodes: this.#down(),
      ...limitsOf(request),
    } as const;
    return this.#command(command, leftMs);
  }

  async move(request: MoveRequest, timeoutMs: number): Promise<Result<PlanView>> {
    const slots = parseSlots(request.slots);
    if (!slots.ok) return fail({ code: 'invalid_argument', detail: `slots: ${slots.detail}` });
    const to = parseShardName(request.to);
    if (to === null)
      return fail({ code: 'invalid_argument', detail: `to: "${request.to}" is not the name of a shard like s1` });
    if (request.dry_run) {
      return this.#drafts.move(slots.slots, to, limitsOf(request), timeoutMs, (map) => noShard(shardName(to), map));
    }
    const command = { kind: 'move', slots: slots.slots, to, downNodes: this.#down(), ...limitsOf(request) } as const;
    const started = await this.#command(command, timeoutMs);
    const { map } = this.#options.maps;
    const unknown = map?.shards.some((shard) => shard.id === to) === false;
    if (!started.ok && started.error.code === 'plan_impossible' && unknown) return fail(noShard(shardName(to), map));
    return started;
  }

  /** Silent for long enough, and for as long as it takes to ask once more: who is new has not been heard yet. */
  #down(): NodeId[] {
    const { self, maps, hello } = this.#options;
    const nodes = maps.map?.nodes.map(({ id }) => id) ?? [];
    return nodes.filter((id) => id !== self && (hello.downForMs(id) ?? 0) > 0);
  }

  async #freshMap(timeoutMs: number): Promise<Result<MapResponse>> {
    const answer = await this.#options.controller.map(null, timeoutMs);
    if (answer === 'missing') return fail(this.#noMap());
    return answer === null ? fail(this.#controllerAway('unavailable')) : ok(answer);
  }

  steerPlan(id: string, action: PlanAction, timeoutMs: number): Promise<Result<PlanView>> {
    return this.#command({ kind: 'plan_control', plan: id, action }, timeoutMs);
  }

  /** Starts a plan or steers it; gives the plan. */
  async #command(command: ControllerCommand, timeoutMs: number): Promise<Result<PlanView>> {
    const answer = await this.#options.controller.propose(command, timeoutMs);
    if (answer.kind === 'unavailable') return fail(this.#controllerAway('no_leader'));
    if (answer.kind === 'unknown') return fail(this.#controllerAway('outcome_unknown'));
    const { result, report } = answer;
    if (result.kind !== 'plan_started' && result.kind !== 'ok') return fail(this.#planRefusal(result));
    if (report === null || report.plan === null) throw new Error('invariant: the plan is not reported');
    return ok(planView({ ...report, plan: report.plan }, this.#options.nowMs()));
  }

  #planRefusal(result: ControllerResult): ApiError {
    switch (result.kind) {
      case 'conflict':
        return { code: 'conflict', detail: result.detail };
      case 'unknown_plan':
        return noPlan(result.plan);
      case 'plan_impossible':
        return { code: 'plan_impossible', detail: result.missing };
      case 'malformed':
        return { code: 'invalid_argument', detail: result.detail };
      case 'not_initialised':
        return this.#noMap();
      default:
        return { code: 'internal', detail: `unexpected answer of the controller: ${result.kind}` };
    }
  }

  async plan(
    id: string | null,
    timeoutMs: number,
  ): Promise<Result<PlanView & { history?: readonly { id: string; state: string; created: string }[] }>> {
    const report: PlanReport | null = await this.#options.controller.plan(id, timeoutMs);
    if (report === null) return fail(this.#controllerAway('unavailable'));
    if (report.plan === null) {
      return fail(id === null ? { code: 'not_found', detail: 'there has been no plan yet' } : noPlan(id));
    }
    const view = planView({ ...report, plan: report.plan }, this.#options.nowMs());
    if (id !== null) return ok(view);
    const history = report.history.map((past) => ({
      id: past.id,
      state: past.state,
      created: new Date(past.created_ms).toISOString(),
    }));
    return ok({ ...view, history });
  }

  async receipts(id: string, after: number, limit: number, timeoutMs: number): Promise<Result<ReceiptsView>> {
    const answer = await this.#options.controller.receipts(id, after, limit, timeoutMs);
    if (answer === null) return fail(this.#controllerAway('unavailable'));
    if (answer.plan?.forgotten === true)
      return fail({ code: 'not_found', detail: `plan ${id} is so old that its receipts are no longer kept` });
    return answer.plan === null ? fail(noPlan(id)) : ok(receiptsView(answer.plan, answer.receipts, after));
  }

  readiness(): ReadinessView {
    const { maps, host } = this.#options;
    const checks = [
      {
        name: 'map',
        ok: maps.map !== null,
        detail: maps.map === null ? 'no shard map yet' : `epoch ${maps.epoch}`,
      },
    ];
    for (const group of host.groups()) {
      const replica = host.get(group);
      if (replica === undefined) continue;
      const leader = replica.damage === null ? replica.leaderNode : null;
      const name = group === CONTROLLER ? 'controller' : shardName(group);
      const detail = replica.damage ?? (leader === null ? 'no leader known' : `led by ${leader}`);
      checks.push({ name, ok: leader !== null, detail });
    }
    const lost = host.damaged(CONTROLLER);
    if (lost !== undefined && host.get(CONTROLLER) === undefined) {
      checks.push({ name: 'controller', ok: false, detail: lost.reason });
    }
    for (const shard of maps.map?.shards ?? []) {
      const own = shard.members.some((member) => member.node === this.#options.self);
      if (own && host.get(shard.id) === undefined) {
        const damaged = host.damaged(shard.id);
        checks.push({ name: shardName(shard.id), ok: false, detail: damaged?.reason ?? 'replica not made yet' });
      }
    }
    return { ready: checks.every((check) => check.ok), checks };
  }

  async hot(limit: number, timeoutMs: number): Promise<Result<HotReport>> {
    const { map } = this.#options.maps;
    return map === null ? fail(this.#noMap()) : this.#balance.hot(map, limit, timeoutMs);
  }

  balance(timeoutMs: number): Promise<Result<BalanceView>> {
    return this.#balance.balance(timeoutMs);
  }

  startBalance(request: PlanRequest, timeoutMs: number): Promise<Result<PlanView>> {
    return this.#balance.start(request, timeoutMs);
  }

  setBalance(request: BalanceSettingsRequest, timeoutMs: number): Promise<Result<BalanceSettingsView>> {
    return this.#balance.set(request, timeoutMs);
  }

  addNode({ peer }: AddNodeRequest, timeoutMs: number): Promise<Result<NodeView>> {
    return this.#members.addNode(peer, timeoutMs);
  }

  removeNode(id: string, timeoutMs: number): Promise<Result<NodeView>> {
    return this.#members.removeNode(id, timeoutMs);
  }

  changeMembers(shard: string, request: MembersRequest, timeoutMs: number): Promise<Result<MembersView>> {
    return this.#members.changeMembers(shard, request, timeoutMs);
  }

  members(shard: string, timeoutMs: number): Promise<Result<MembersView>> {
    return this.#members.members(shard, timeoutMs);
  }

  transferLeader(shard: string, to: string, timeoutMs: number): Promise<Result<LeaderView>> {
    return this.#members.transferLeader(shard, to, timeoutMs);
  }

  settings(timeoutMs: number): Promise<Result<SettingsView>> {
    return this.#settings.settings(timeoutMs);
  }

  changeSettings(request: SettingsRequest, timeoutMs: number): Promise<Result<SettingsView>> {
    return this.#settings.change(request, timeoutMs);
  }

  verify(request: VerifyRequest, timeoutMs: number): Promise<Result<VerifyView>> {
    return this.#options.verifier.start(request, timeoutMs);
  }

  verification(id: string, timeoutMs: number): Promise<Result<VerifyView>> {
    return this.#options.verifier.show(id, timeoutMs);
  }

  verifications(timeoutMs: number): Promise<Result<VerifyRunsView>> {
    return this.#options.verifier.list(timeoutMs);
  }

  cancelVerification(id: string, timeoutMs: number): Promise<Result<VerifyView>> {
    return this.#options.verifier.cancel(id, timeoutMs);
  }

  #noMap(): ApiError {
    const away = this.#options.hello.describeUnhealthy(this.#options.controllerNodes());
    const missing = away === '' ? '' : ` (${away})`;
    return {
      code: 'unavailable',
      detail: `this node has no shard map yet: the cluster is being made, or its controller does not answer${missing}`,
    };
  }

  #controllerAway(code: 'no_leader' | 'unavailable' | 'outcome_unknown'): ApiError {
    const members = this.#options.controllerNodes().join(', ');
    const detail =
      code === 'outcome_unknown'
        ? 'the controller did not confirm the command: look at GET /v1/admin/reshard before you repeat it'
        : `the controller (${members}) did not answer in time: a majority of its members may be away`;
    return { code, detail };
  }
}

const noPlan = (id: string): ApiError => ({ code: 'not_found', detail: `there is no plan ${id}` });

const mapViews = new WeakMap<ShardMap, MapView>();

/** The same for all who ask: thousands may wait for the next map, and are answered in one go. */
function mapView(map: ShardMap): MapView {
  let view = mapViews.get(map);
  if (view === undefined) {
    view = newMapView(map);
    mapViews.set(map, view);
  }
  return view;
}

function newMapView(map: ShardMap): MapView {
  return {
    cluster_id: map.clusterId,
    epoch: map.epoch,
    shards: map.shards.map((shard) => ({
      id: shardName(shard.id),
      slots: formatSlots(shard.slots),
      members: shard.members.map((member) => member.node),
      weight: shard.weight,
      ...(shard.avoids.length === 0 ? {} : { avoids: shard.avoids }),
    })),
    nodes: map.nodes.map(({ id, http, peer, labels }) => ({ id, http, peer, labels })),
  };
}
