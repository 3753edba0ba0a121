/** The client's methods for inspecting and administering a cluster. */
import type {
  BalanceSettingsView,
  BalanceView,
  ClusterView,
  CompactionView,
  EventsView,
  HotView,
  LeaderView,
  LeaseListView,
  LocateView,
  MapView,
  MembersView,
  NodeView,
  OkToStopView,
  PlanView,
  QuotaView,
  ReceiptsView,
  ReceiptView,
  RecoveryView,
  ReplacementView,
  SettingsView,
  StatsView,
  UpgradeView,
  UsageView,
  VerifyRunsView,
  VerifyView,
} from '../../api/index.ts';
import { CALL_OPTIONS, checkOptions, checkType, type KeyInput, keyBytes } from '../arguments.ts';
import type { Call } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { hasCode } from '../errors.ts';
import { readView } from '../responses.ts';
import type { CallOptions } from '../types.ts';
import { AccessClient } from './access-client.ts';
import {
  type AdminOperation,
  type AdminRequest,
  type AdminResponse,
  BINARY_TYPE,
  encodeAdminRequest,
} from './admin-request.ts';
import type {
  BalanceOptions,
  BalanceSettingsOptions,
  ChangeMembersOptions,
  CompactOptions,
  EventsOptions,
  MoveOptions,
  PlanAction,
  PlanOptions,
  PlanSpeedOptions,
  RecoverOptions,
  ReshardOptions,
  SettingsOptions,
  StatsOptions,
  UndoOptions,
  UsageOptions,
  VerifyOptions,
} from './types.ts';

export type PlanHistory = NonNullable<PlanView['history']>;

/** Separates the request fields that all plans have from the other options. */
function planFields<Options extends PlanOptions>(options: Options) {
  const { dryRun, ifLayout, maxPauseMs, maxRateBytes, maxLatencyMs, fast, ...rest } = options;
  const limits = { max_pause_ms: maxPauseMs, max_rate_bytes: maxRateBytes, max_latency_ms: maxLatencyMs, fast };
  return [{ dry_run: dryRun, if_layout: ifLayout, ...limits }, rest] as const;
}

/** Marks a POST as safe to retry. */
const IDEMPOTENT = { safety: 'repeatable' } as const;

function nullIfNotFound(error: unknown): null {
  if (hasCode(error, 'not_found')) return null;
  throw error;
}

/** The methods of `client.admin`. */
export class AdminClient extends AccessClient {
  readonly #context: ClientContext;

  constructor(context: ClientContext) {
    super();
    this.#context = context;
  }

  /**
   * Returns the state of the nodes, the shards and the controller.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { health } = await client.admin.cluster();
   */
  async cluster(options: CallOptions = {}): Promise<ClusterView> {
    const view = await this.#admin('GET /v1/cluster', {}, options, 'shards');
    this.#context.directory.update(view);
    return view;
  }

  /**
   * Returns recent throughput, errors and latency, and the disk use of each node. Needs no quorum.
   * @param options.windowSeconds how much history to return
   * @throws QuorateError if no node responds until the deadline
   * @example const { samples } = await client.admin.stats({ windowSeconds: 60 });
   */
  async stats({ windowSeconds, ...options }: StatsOptions = {}): Promise<StatsView> {
    return this.#admin('GET /v1/cluster/stats', { window_s: windowSeconds }, options, 'samples');
  }

  /**
   * Returns the events that the nodes have logged recently, newest first. Needs no quorum.
   * @param options how many events to return, and from which level
   * @throws QuorateError if no node responds until the deadline
   * @example const { events } = await client.admin.events({ level: 'warn' });
   */
  async events({ limit, level, ...options }: EventsOptions = {}): Promise<EventsView> {
    return this.#admin('GET /v1/cluster/events', { limit, level }, options, 'events');
  }

  /**
   * Returns the shard map.
   * @param options.epoch return the map of this earlier epoch
   * @param options.waitEpoch wait up to 10 s for this epoch, then return the current map
   * @throws QuorateError `not_found` for an unknown epoch
   * @example const next = await client.admin.map({ waitEpoch: current.epoch + 1 });
   */
  async map({
    epoch,
    waitEpoch,
    ...options
  }: CallOptions & { readonly epoch?: number; readonly waitEpoch?: number } = {}): Promise<MapView> {
    return this.#admin('GET /v1/cluster/map', { epoch, wait_epoch: waitEpoch }, options, 'shards');
  }

  /**
   * Returns the slot, shard, leader and members responsible for a key.
   * @param key need not exist
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { shard, leader } = await client.admin.locate('users/42');
   */
  async locate(key: KeyInput, options: CallOptions = {}): Promise<LocateView> {
    return this.#admin('GET /v1/cluster/locate', { key: keyBytes(key) }, options, 'slot', {
      sendTimeout: false,
    });
  }

  /**
   * Starts a plan that changes the number of shards or replicas. Follow it with `planStatus()`.
   * @param spec target shard count, distribution and limits
   * @throws QuorateError `conflict` if another plan is active, `plan_impossible` if the request cannot be satisfied
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()` before retrying
   * @example const plan = await client.admin.reshard({ shards: 4 });
   */
  async reshard(spec: ReshardOptions): Promise<PlanView> {
    const [fields, rest] = planFields(spec);
    const { shards, replicas, method, by, weights, excludeShards, excludeNodes, ...options } = rest;
    const parts = { method, by, weights, exclude_shards: excludeShards, exclude_nodes: excludeNodes };
    const body = { shards, replicas, ...fields, dry_run: fields.dry_run ?? false, ...parts };
    return this.#admin('POST /v1/admin/reshard', body, options, 'moves');
  }

  /**
   * Starts a plan that moves specific slots to a shard.
   * @param options slots, destination and limits
   * @throws QuorateError `conflict` if another plan is active, `plan_impossible` if the request cannot be satisfied
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()` before retrying
   * @example await client.admin.move({ slots: '0-99', to: 's2' });
   */
  async move(spec: MoveOptions): Promise<PlanView> {
    const [fields, { slots, to, ...options }] = planFields(spec);
    return this.#admin('POST /v1/admin/move', { slots, to, ...fields }, options, 'moves');
  }

  /**
   * Pauses, resumes or cancels a plan. Cancelling does not undo batches that are already installed.
   * @param id plan ID
   * @throws QuorateError `not_found` for an unknown plan, `conflict` for a finished one
   * @example await client.admin.planAction('p1', 'pause');
   */
  async planAction(id: string, action: PlanAction, options: CallOptions = {}): Promise<PlanView> {
    return this.#admin(`POST /v1/admin/reshard/{id}/${action}`, { id }, options, 'moves');
  }

  /**
   * Starts a plan that restores the layout from before a plan that has ended, and so undoes all later plans too.
   * A retired shard returns under a new ID. To finish an undo that was cancelled or has failed, repeat the call.
   * @param id ID of the plan to undo, which may be done, failed or cancelled
   * @throws QuorateError `conflict` if a plan is active, `not_found` for a plan that is unknown or too old
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()` before retrying
   * @example await client.admin.undoPlan('p1');
   */
  async undoPlan(id: string, spec: UndoOptions = {}): Promise<PlanView> {
    const [fields, { method, ...options }] = planFields(spec);
    return this.#admin('POST /v1/admin/reshard/{id}/undo', { id, ...fields, method }, options, 'moves');
  }

  /**
   * Undoes the latest plan. If that is an undo that was cancelled or has failed, finishes it instead.
   * @throws QuorateError `conflict` if a plan is active, `not_found` if there has been no plan
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()`, because a retry could undo the undo
   * @example await client.admin.undoLatestPlan({ dryRun: true });
   */
  async undoLatestPlan(spec: UndoOptions = {}): Promise<PlanView> {
    const [fields, { method, ...options }] = planFields(spec);
    return this.#admin('POST /v1/admin/reshard/undo', { ...fields, method }, options, 'moves');
  }

  /**
   * Changes a plan's latency limit or copy rate limit. After the plan has ended, the former still applies to its cleanup.
   * @param id plan ID
   * @throws QuorateError `not_found` for an unknown plan, `conflict` if a later plan has started
   * @example await client.admin.setPlanSpeed('p1', { fast: true, maxRateBytes: null });
   */
  async setPlanSpeed(id: string, speed: PlanSpeedOptions): Promise<PlanView> {
    const { fast, maxLatencyMs, maxRateBytes, ...options } = speed;
    const input = { id, fast, max_latency_ms: maxLatencyMs, max_rate_bytes: maxRateBytes };
    return this.#admin('PUT /v1/admin/reshard/{id}/speed', input, options, 'moves', IDEMPOTENT);
  }

  /**
   * Returns a plan and its progress, or null if there is none.
   * @param id plan ID; omit it for the latest plan with the plan history
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const finished = (await client.admin.planStatus('p1'))?.state === 'done';
   */
  async planStatus(id?: string, options: CallOptions = {}): Promise<PlanView | null> {
    if (id === undefined) return this.#admin('GET /v1/admin/reshard', {}, options, 'moves').catch(nullIfNotFound);
    return this.#admin('GET /v1/admin/reshard/{id}', { id }, options, 'moves').catch(nullIfNotFound);
  }

  /** Lists the plans, newest first. */
  async plans(options: CallOptions = {}): Promise<PlanHistory> {
    return (await this.#admin('GET /v1/admin/plans', {}, options, 'plans')).plans;
  }

  /**
   * Returns the key count, checksums and pause of each migrated batch, oldest first.
   * @param id plan ID
   * @throws QuorateError `not_found` for an unknown plan
   * @example const receipts = await client.admin.planReceipts('p1');
   */
  async planReceipts(id: string, options: CallOptions = {}): Promise<readonly ReceiptView[]> {
    const receipts: ReceiptView[] = [];
    for (let after: number | undefined = 0; after !== undefined;) {
      const page: ReceiptsView = await this.#admin(
        'GET /v1/admin/reshard/{id}/receipts',
        { id, after },
        options,
        'receipts',
      );
      receipts.push(...page.receipts);
      after = page.next;
    }
    return receipts;
  }

  /**
   * Returns the most requested slots and keys, and the keys that transactions wait for.
   * @param options.limit maximum number of each; default 10
   * @param options.recent average over the last 10 s, instead of with a half-life of 60 s
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { keys } = await client.admin.hot({ limit: 5 });
   */
  async hot({
    limit,
    recent,
    ...options
  }: CallOptions & { readonly limit?: number; readonly recent?: boolean } = {}): Promise<HotView> {
    return this.#admin('GET /v1/cluster/hot', { limit, recent }, options, 'contended_keys');
  }

  /**
   * Returns the load of each shard and the plan that `balance()` would start.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { state, plan } = await client.admin.balanceStatus();
   */
  async balanceStatus(options: CallOptions = {}): Promise<BalanceView> {
    return this.#admin('GET /v1/admin/balance', {}, options, 'plan');
  }

  /**
   * Starts a plan that moves slots off overloaded shards. If nothing needs to move, its state stays `planned`.
   * @param options dry run and limits
   * @throws QuorateError `conflict` if another plan is active
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()` before retrying
   * @example await client.admin.balance({ maxPauseMs: 100 });
   */
  async balance(spec: BalanceOptions = {}): Promise<PlanView> {
    const [fields, options] = planFields(spec);
    return this.#admin('POST /v1/admin/balance', { ...fields, dry_run: fields.dry_run ?? false }, options, 'moves');
  }

  /**
   * Changes the balancing settings.
   * @param options at least one setting; omitted ones are unchanged
   * @throws QuorateError `invalid_body` for a value out of range
   * @example await client.admin.setBalance({ auto: true });
   */
  async setBalance({
    auto,
    limitPercent,
    holdSeconds,
    ...options
  }: BalanceSettingsOptions): Promise<BalanceSettingsView> {
    const body = { auto, limit_percent: limitPercent, hold_s: holdSeconds };
    return this.#admin('PUT /v1/admin/balance', body, options, 'auto');
  }

  /**
   * Adds a running node to the cluster. Idempotent.
   * @param peer peer address (`host:port`) of a node started with `join`
   * @throws QuorateError `unavailable` if the node cannot be reached
   * @example await client.admin.addNode('10.0.0.4:7101');
   */
  async addNode(peer: string, options: CallOptions = {}): Promise<NodeView> {
    return this.#admin('POST /v1/admin/nodes', { peer }, options, 'state', IDEMPOTENT);
  }

  /**
   * Starts draining a node. Once it has no replicas, it is removed and disappears from `cluster()`. Starting it
   * again makes it join as a new, empty node.
   * @param id node ID
   * @param options.permanent never let this ID join again; takes effect even if the node has already been removed
   * @throws QuorateError `not_found` if unknown or already removed, `plan_impossible` if too few running nodes remain
   * @example await client.admin.removeNode('n3');
   */
  async removeNode(id: string, options: CallOptions & { readonly permanent?: boolean } = {}): Promise<NodeView> {
    const { permanent, ...call } = options;
    return this.#admin('DELETE /v1/admin/nodes/{id}', { id, ...(permanent && { permanent }) }, call, 'state');
  }

  /**
   * Stops draining a node, which then takes replicas again. Does nothing if the node is not being drained.
   * @param id node ID
   * @throws QuorateError `not_found` for an unknown node, `conflict` if it has already been removed
   * @example await client.admin.cancelDrain('n3');
   */
  async cancelDrain(id: string, options: CallOptions = {}): Promise<NodeView> {
    return this.#admin('POST /v1/admin/nodes/{id}/drain/cancel', { id }, options, 'state', IDEMPOTENT);
  }

  /**
   * Lets a node that has lost its data return under its ID. Follow its state and its rebuilds with `cluster()`.
   * @param id node ID
   * @throws QuorateError `conflict` if it still runs with its data, `plan_impossible` if a group has no majority
   * @example await client.admin.replaceNode('n3');
   */
  async replaceNode(id: string, options: CallOptions = {}): Promise<ReplacementView> {
    return this.#admin('POST /v1/admin/nodes/{id}/replace', { id }, options, 'state', IDEMPOTENT);
  }

  /**
   * Checks whether every group keeps its majority if a node stops now. Changes and reserves nothing.
   * @param id node ID
   * @throws QuorateError `not_found` if there is no such node
   * @example const { ok, reasons } = await client.admin.okToStop('n3');
   */
  async okToStop(id: string, options: CallOptions = {}): Promise<OkToStopView> {
    return this.#admin('GET /v1/admin/nodes/{id}/ok-to-stop', { id }, options, 'reasons');
  }

  /**
   * Returns the members of a shard and any change in progress.
   * @param shard shard ID
   * @throws QuorateError `not_found` for an unknown shard
   * @example const { members, joining } = await client.admin.members('s1');
   */
  async members(shard: string, options: CallOptions = {}): Promise<MembersView> {
    return this.#admin('GET /v1/admin/shards/{id}/members', { id: shard }, options, 'members');
  }

  /**
   * Starts a membership change. Follow it with `members()`.
   * @param shard shard ID
   * @throws QuorateError `conflict` if another change is in progress
   * @throws OutcomeUnknown if the change may have started; check `members()` before retrying
   * @example await client.admin.changeMembers('s1', { add: ['n4'], remove: ['n1'] });
   */
  async changeMembers(shard: string, { add, remove, ...options }: ChangeMembersOptions): Promise<MembersView> {
    return this.#admin('POST /v1/admin/shards/{id}/members', { id: shard, add, remove }, options, 'members');
  }

  /**
   * Aborts a shard's membership change, if there is one. A change that the shard has already committed stands.
   * @param shard shard ID
   * @throws QuorateError `not_found` for an unknown shard, `conflict` if the change has just ended
   * @example await client.admin.cancelMemberChange('s1');
   */
  async cancelMemberChange(shard: string, options: CallOptions = {}): Promise<MembersView> {
    return this.#admin('POST /v1/admin/shards/{id}/members/cancel', { id: shard }, options, 'members');
  }

  /**
   * Transfers the leadership of a shard and waits for it to complete.
   * @param shard shard ID
   * @param to node ID of the new leader
   * @throws QuorateError `invalid_argument` if `to` is not a voting member
   * @example await client.admin.transferLeader('s1', 'n2');
   */
  async transferLeader(shard: string, to: string, options: CallOptions = {}): Promise<LeaderView> {
    return this.#admin('POST /v1/admin/shards/{id}/transfer-leader', { id: shard, to }, options, 'leader', IDEMPOTENT);
  }

  /**
   * Returns a page of the leases of all tokens. Pass its `next` as `from` to get the following one.
   * @example const { leases } = await client.admin.listLeases();
   */
  async listLeases({
    from,
    ...options
  }: CallOptions & { readonly from?: string | undefined } = {}): Promise<LeaseListView> {
    return this.#admin('GET /v1/admin/leases', { from }, options, 'leases');
  }

  /**
   * Ends the lease of any token, and deletes its keys.
   * @throws QuorateError `not_found` if there is no such lease
   * @example await client.admin.endLease(leases[0].id);
   */
  async endLease(id: string, options: CallOptions = {}): Promise<void> {
    await this.#admin('DELETE /v1/admin/leases/{id}', { id }, options, 'deleted');
  }

  /**
   * Starts freeing the disk space of deleted data, which nodes also do by themselves. Follow it with `compaction()`.
   * @param options the node and shard to compact; all by default
   * @throws QuorateError `not_found` for an unknown node or shard
   * @example await client.admin.compact({ node: 'n1' });
   */
  async compact({ node, shard, ...options }: CompactOptions = {}): Promise<CompactionView> {
    return this.#admin('POST /v1/admin/compact', { node, shard }, options, 'nodes');
  }

  /**
   * Cancels the compactions that `compact()` has requested. Each node finishes the replica that it has begun.
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example await client.admin.cancelCompaction();
   */
  async cancelCompaction(options: CallOptions = {}): Promise<CompactionView> {
    return this.#admin('POST /v1/admin/compact/cancel', {}, options, 'nodes', IDEMPOTENT);
  }

  /**
   * Returns each node's disk usage and the progress of its compaction.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const running = (await client.admin.compaction()).nodes.some((node) => node.running);
   */
  async compaction(options: CallOptions = {}): Promise<CompactionView> {
    return this.#admin('GET /v1/admin/compact', {}, options, 'nodes');
  }

  /**
   * Returns the keys and bytes under a prefix, and its largest folders. Needs read access to the prefix.
   * @param options the prefix, the depth of the folders, and whether an estimate is enough
   * @throws QuorateError `unavailable` if `exact` is set, and the keys cannot be read within the timeout or a minute
   * @example const { bytes, folders } = await client.admin.usage({ prefix: 'users/' });
   */
  async usage({ prefix = '', depth, delimiter, limit, exact, ...options }: UsageOptions = {}): Promise<UsageView> {
    checkType('prefix', prefix instanceof Uint8Array ? '' : prefix, ['string']);
    const encoded = { prefix: Buffer.from(prefix).toString('base64'), prefix_encoding: 'base64' } as const;
    const query = { ...encoded, depth, delimiter, limit, exact };
    return this.#admin('GET /v1/usage', query, options, 'folders', { isSlow: true });
  }

  /**
   * Returns the quotas and their use, sorted by prefix.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if no node responds until the deadline
   * @example for (const { prefix, used_bytes } of await client.admin.quotas()) console.log(prefix, used_bytes);
   */
  async quotas(options: CallOptions = {}): Promise<readonly QuotaView[]> {
    return (await this.#admin('GET /v1/admin/quotas', {}, options, 'quotas')).quotas;
  }

  /**
   * Limits the bytes of the keys and values under a prefix, and returns all quotas. Writes that would add data beyond
   * the limit then fail with `quota_exceeded`.
   * @param prefix up to 128 bytes; the empty prefix is all keys
   * @throws QuorateError `conflict` if there are 256 other quotas
   * @example await client.admin.setQuota('sessions/', 10 * 2 ** 30);
   */
  async setQuota(prefix: string, limitBytes: number, options: CallOptions = {}): Promise<readonly QuotaView[]> {
    const body = { prefix, limit_bytes: limitBytes };
    return (await this.#admin('PUT /v1/admin/quotas', body, options, 'quotas', { longRunning: true })).quotas;
  }

  /**
   * Removes the quota of a prefix, and returns the remaining quotas.
   * @param prefix exactly as it was set
   * @throws QuorateError `not_found` if the prefix has no quota
   * @example await client.admin.removeQuota('sessions/');
   */
  async removeQuota(prefix: string, options: CallOptions = {}): Promise<readonly QuotaView[]> {
    return (await this.#admin('POST /v1/admin/quotas/remove', { prefix }, options, 'quotas')).quotas;
  }

  /**
   * Returns the cluster-wide settings.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { rebuild_after } = await client.admin.settings();
   */
  async settings(options: CallOptions = {}): Promise<SettingsView> {
    return this.#admin('GET /v1/admin/settings', {}, options, 'rebuild_after');
  }

  /**
   * Changes the cluster-wide settings. They are in effect when the call resolves.
   * @param options.rebuildAfter a duration of at least `1s`, or null to disable rebuilding
   * @param options.autoReplace whether to replace nodes that restart with an empty data directory
   * @param options.verifyEvery a duration of at least `10s`, or null to disable scheduled verification
   * @param options.auditWrites the prefixes whose writes get an audit record. Replaces the whole list.
   * @throws QuorateError `invalid_body` for an invalid duration or prefix
   * @example await client.admin.changeSettings({ rebuildAfter: '10m' });
   */
  async changeSettings({
    rebuildAfter,
    autoReplace,
    autoSplitBytes,
    verifyEvery,
    auditWrites,
    ...options
  }: SettingsOptions): Promise<SettingsView> {
    checkType('rebuildAfter', rebuildAfter ?? null, ['string', 'null'], "; write a duration such as '10m'");
    checkType('verifyEvery', verifyEvery ?? null, ['string', 'null'], "; write a duration such as '24h'");
    const body = {
      rebuild_after: rebuildAfter,
      auto_replace: autoReplace,
      auto_split_bytes: autoSplitBytes,
      verify_every: verifyEvery,
      audit_writes: auditWrites as string[] | null | undefined,
    };
    return this.#admin('PUT /v1/admin/settings', body, options, 'rebuild_after');
  }

  /**
   * Returns the feature level of the cluster and of each node.
   * @example const { state, level } = await client.admin.upgradeStatus();
   */
  async upgradeStatus(options: CallOptions = {}): Promise<UpgradeView> {
    return this.#admin('GET /v1/admin/upgrade', {}, options, 'newest_level');
  }

  /**
   * Finalizes a rolling upgrade, which enables the new features and rules out a downgrade. If the returned state is
   * still `finalizing`, the cluster continues on its own.
   * @throws QuorateError `conflict` if a node is unreachable or runs an older build, or a plan is not finished
   * @example await client.admin.finalizeUpgrade();
   */
  async finalizeUpgrade(options: CallOptions = {}): Promise<UpgradeView> {
    return this.#admin('POST /v1/admin/upgrade/finalize', {}, options, 'newest_level', IDEMPOTENT);
  }

  /**
   * Previews the recovery from a lost majority or, with `confirm`, performs it. Acknowledged writes can be lost.
   * @param options the lost nodes, and the code from the preview
   * @throws OutcomeUnknown if it stopped halfway; start again with a new preview
   * @example const { groups, confirm } = await client.admin.recover({ lost: ['n2', 'n3'] });
   */
  async recover({ lost, confirm, ...options }: RecoverOptions): Promise<RecoveryView> {
    const call = { safety: confirm === undefined ? 'read' : 'once', longRunning: true } as const;
    return this.#admin('POST /v1/admin/recover', { lost, confirm }, options, 'groups', call);
  }

  /**
   * Starts comparing the replicas of shards. Follow it with `verification()`.
   * @param options scope and limits; all shards by default
   * @throws OutcomeUnknown if it may have started; check `verifications()` before retrying
   * @example const { id } = await client.admin.verify({ shards: ['s1'] });
   */
  async verify({ shards, plan, mibPerS, giveUpMs, repair, ...options }: VerifyOptions = {}): Promise<VerifyView> {
    const body = { shards, plan, mib_per_s: mibPerS, give_up_ms: giveUpMs, repair };
    return this.#admin('POST /v1/admin/verify', body, options, 'state');
  }

  /**
   * Returns a verification's progress and findings, or null if it is unknown or its coordinator has restarted.
   * @param id verification ID
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const clean = (await client.admin.verification(id))?.result === 'clean';
   */
  async verification(id: string, options: CallOptions = {}): Promise<VerifyView | null> {
    return this.#admin('GET /v1/admin/verify/{id}', { id }, options, 'state').catch(nullIfNotFound);
  }

  /**
   * Lists recent verifications, newest first.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { runs } = await client.admin.verifications();
   */
  async verifications(options: CallOptions = {}): Promise<VerifyRunsView> {
    return this.#admin('GET /v1/admin/verify', {}, options, 'runs');
  }

  /**
   * Cancels a verification and keeps its findings. Has no effect on a finished one.
   * @param id verification ID
   * @throws QuorateError `not_found` for an unknown verification
   * @example await client.admin.cancelVerification(id);
   */
  async cancelVerification(id: string, options: CallOptions = {}): Promise<VerifyView> {
    return this.#admin('POST /v1/admin/verify/{id}/cancel', { id }, options, 'state', IDEMPOTENT);
  }

  /**
   * Calls any admin route. Input and response are typed by the route.
   * @param operation method and path template
   * @param input path, query and body fields, named as in the HTTP API
   * @throws OutcomeUnknown if a change may have been applied; a POST is then not retried
   * @example await client.admin.request('GET /v1/admin/reshard/{id}/receipts', { id: 'p1', limit: 10 });
   */
  request<Op extends AdminOperation>(
    operation: Op,
    input: AdminRequest<Op>,
    options: CallOptions = {},
  ): Promise<AdminResponse<Op>> {
    return this.#admin(operation, input, options);
  }

  /** @param requiredField a field that the response must have, to detect an endpoint that is not a Quorate node */
  async #admin<Op extends AdminOperation>(
    operation: Op,
    input: AdminRequest<Op>,
    options: CallOptions,
    requiredField?: keyof AdminResponse<Op> & string,
    overrides: Partial<Call> = {},
  ): Promise<AdminResponse<Op>> {
    checkOptions(options, CALL_OPTIONS);
    const call = { ...encodeAdminRequest(operation, input), ...overrides };
    return this.#context.caller.call(call, options, (response) => {
      const isBinary = requiredField === undefined && response.headers['content-type'] === BINARY_TYPE;
      return isBinary
        ? (response.body as unknown as AdminResponse<Op>)
        : readView<AdminResponse<Op>>(response, requiredField);
    });
  }
}
