/** The public client. Builds requests and decodes responses; `RetryingCaller` sends them. */

import type {
  BalanceSettingsView,
  BalanceView,
  ClusterView,
  HotView,
  LeaderView,
  LocateView,
  MapView,
  MembersView,
  NodeView,
  PlanView,
  ReceiptsView,
  ReceiptView,
  SettingsView,
  VerifyRunsView,
  VerifyView,
} from '../api/index.js';
import { type AdminOperation, type AdminRequest, type AdminResponse, encodeAdminRequest } from './admin-request.js';
import { type AxiosSend, createAxiosSend } from './axios-send.js';
import { QuorateError } from './errors.js';
import { checkHeaderValues } from './header-values.js';
import { encodeBytes, encodeKeyPath, type KeyInput, keyBytes } from './key-path.js';
import { LeaderDirectory } from './leader-directory.js';
import { readDeleted, readFound, readPage, readStored, readView } from './responses.js';
import { type Call, RetryingCaller, type RetrySafety } from './retrying-caller.js';
import { newIdempotencyKey, systemClock, systemRandom } from './system-ports.js';
import type {
  BalanceOptions,
  BalanceSettingsOptions,
  CallOptions,
  ChangeMembersOptions,
  GetResult,
  ListedKey,
  ListedPage,
  ListOptions,
  MoveOptions,
  PlanAction,
  PutOptions,
  PutResult,
  QuorateClientOptions,
  ReadOptions,
  ReshardOptions,
  SettingsOptions,
  VerifyOptions,
  WriteOptions,
} from './types.js';

const TIMEOUT_MS_DEFAULT = 10_000;
const TIMEOUT_MS_MAX = 300_000;

export type PlanHistory = NonNullable<PlanView['history']>;

/** Marks a POST as safe to retry. */
const IDEMPOTENT = { safety: 'repeatable' } as const;

function nullIfNotFound(error: unknown): null {
  if (error instanceof QuorateError && error.code === 'not_found') return null;
  throw error;
}

function checkEndpoint(endpoint: string): string {
  if (!/^https?:\/\/[^/]/.test(endpoint) || !URL.canParse(endpoint)) {
    throw new RangeError(`invalid endpoint ${JSON.stringify(endpoint)} (example: http://127.0.0.1:7001)`);
  }
  return endpoint.replace(/\/+$/, '');
}

function readQuery({ consistency, maxStalenessMs }: ReadOptions): string[] {
  return [
    ...(consistency === undefined ? [] : [`consistency=${consistency}`]),
    ...(maxStalenessMs === undefined ? [] : [`max_staleness=${maxStalenessMs}ms`]),
  ];
}

/**
 * A client for a Quorate cluster. Routes requests to shard leaders and retries them when that is safe.
 * Any call can throw `QuorateError`, and any call that changes something can throw `OutcomeUnknown`.
 */
export class QuorateClient {
  readonly #options: QuorateClientOptions;
  readonly #timeoutMs: number;
  readonly #directory: LeaderDirectory;
  readonly #caller: RetryingCaller;
  readonly #ownSend: AxiosSend | null;

  /**
   * Creates a client. Connections are opened on first use.
   * @param options endpoints and defaults for all calls
   * @throws RangeError if `endpoints` is empty or contains an invalid URL
   * @example const client = new QuorateClient({ endpoints: ['http://127.0.0.1:7001'] });
   */
  constructor(options: QuorateClientOptions) {
    if (options.endpoints.length === 0) throw new RangeError('endpoints: must not be empty');
    const clock = options.clock ?? systemClock;
    const random = options.random ?? systemRandom;
    this.#options = options;
    this.#timeoutMs = options.timeoutMs ?? TIMEOUT_MS_DEFAULT;
    this.#directory = new LeaderDirectory({
      endpoints: [...new Set(options.endpoints.map(checkEndpoint))],
      nowMs: () => clock.monotonicMs(),
      random: () => random.next(),
      direct: options.direct ?? true,
    });
    this.#ownSend = options.send === undefined ? createAxiosSend() : null;
    const send = options.send ?? this.#ownSend?.send;
    if (send === undefined) throw new Error('invariant: send is set');
    this.#caller = new RetryingCaller({
      send,
      clock,
      random,
      directory: this.#directory,
      failFast: options.failFast ?? false,
    });
  }

  /**
   * Writes a key, replacing its value and expiry. Resolves once a majority of replicas has synced the write.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param value bytes, or a string to store as UTF-8
   * @param options TTL, content type, conditions and idempotency key
   * @throws QuorateError `precondition_failed` if a condition does not hold
   * @throws OutcomeUnknown if the write may have been applied
   * @example const { revision } = await client.put('users/42', 'Ada', { ttl: '30d' });
   */
  async put(key: KeyInput, value: string | Uint8Array, options: PutOptions = {}): Promise<PutResult> {
    const { ttl, contentType } = options;
    const query = ttl === undefined ? [] : [`ttl=${typeof ttl === 'number' ? `${ttl}ms` : encodeURIComponent(ttl)}`];
    const headers = { 'Content-Type': contentType ?? 'application/octet-stream' };
    const body = typeof value === 'string' ? Buffer.from(value, 'utf8') : value;
    return readStored(await this.#write('PUT', key, options, { query, headers, body }));
  }

  /**
   * Reads a key. Returns null if it does not exist.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param options read consistency; linearizable by default
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const name = (await client.get('users/42'))?.value.toString();
   */
  async get(key: KeyInput, options: ReadOptions = {}): Promise<GetResult | null> {
    const { path, query, slot } = this.#locateKey(key);
    try {
      return readFound(await this.#read(path, [...query, ...readQuery(options)], options, slot));
    } catch (error) {
      if (error instanceof QuorateError && error.code === 'key_not_found') return null;
      throw error;
    }
  }

  /**
   * Deletes a key. Returns the revision of the deletion, or null if the key did not exist.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param options conditions and idempotency key
   * @throws QuorateError `precondition_failed` if a condition does not hold
   * @throws OutcomeUnknown if the deletion may have been applied
   * @example await client.delete('users/42', { ifMatch: revision });
   */
  async delete(key: KeyInput, options: WriteOptions = {}): Promise<{ readonly revision: string } | null> {
    try {
      return readDeleted(await this.#write('DELETE', key, options, { query: [], headers: {} }));
    } catch (error) {
      if (error instanceof QuorateError && error.code === 'key_not_found') return null;
      throw error;
    }
  }

  /**
   * Returns one page of keys in byte order. A page may be short or empty; only a null cursor marks the end.
   * @param options key range, page size and the cursor of the previous page
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { items, cursor } = await client.listPage({ prefix: 'users/', limit: 50 });
   */
  async listPage(options: ListOptions & { readonly cursor?: string } = {}): Promise<ListedPage> {
    const { prefix, start, end, limit, keysOnly, cursor } = options;
    const query = readQuery(options);
    for (const [name, bound] of Object.entries({ prefix, start, end })) {
      if (bound !== undefined) query.push(`${name}=${encodeBytes(keyBytes(bound))}`);
    }
    if (limit !== undefined) query.push(`limit=${limit}`);
    if (keysOnly === true) query.push('keys_only=true');
    if (cursor !== undefined) query.push(`cursor=${encodeURIComponent(cursor)}`);
    return readPage(await this.#read('/v1/kv', query, options, null));
  }

  /**
   * Like `list()`, but yields one page at a time.
   * @param options key range, page size and consistency
   * @throws QuorateError if a page cannot be fetched
   * @example for await (const items of client.listPages({ limit: 1000 })) console.log(items.length);
   */
  async *listPages(options: ListOptions = {}): AsyncGenerator<readonly ListedKey[], void, void> {
    let cursor: string | null = null;
    do {
      const page: ListedPage = await this.listPage(cursor === null ? options : { ...options, cursor });
      yield page.items;
      cursor = page.cursor;
    } while (cursor !== null);
  }

  /**
   * Iterates over keys in byte order. Not a snapshot, but a key that exists throughout appears exactly once.
   * @param options key range, page size and consistency; the timeout applies per page
   * @throws QuorateError if a page cannot be fetched
   * @example for await (const { key } of client.list({ prefix: 'users/' })) console.log(key.toString());
   */
  async *list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, void> {
    for await (const items of this.listPages(options)) yield* items;
  }

  /**
   * Returns the state of the nodes, the shards and the controller.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { health } = await client.cluster();
   */
  async cluster(options: CallOptions = {}): Promise<ClusterView> {
    const view = await this.#admin('GET /v1/cluster', {}, options, 'shards');
    this.#directory.update(view);
    return view;
  }

  /**
   * Returns the shard map.
   * @param options.epoch return the map of this earlier epoch
   * @param options.waitEpoch wait up to 10 s for this epoch, then return the current map
   * @throws QuorateError `not_found` for an unknown epoch
   * @example const next = await client.map({ waitEpoch: current.epoch + 1 });
   */
  async map(options: CallOptions & { readonly epoch?: number; readonly waitEpoch?: number } = {}): Promise<MapView> {
    return this.#admin(
      'GET /v1/cluster/map',
      { epoch: options.epoch, wait_epoch: options.waitEpoch },
      options,
      'shards',
    );
  }

  /**
   * Returns the slot, shard, leader and members responsible for a key.
   * @param key need not exist
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { shard, leader } = await client.locate('users/42');
   */
  async locate(key: KeyInput, options: CallOptions = {}): Promise<LocateView> {
    return this.#admin('GET /v1/cluster/locate', { key: Buffer.from(keyBytes(key)) }, options, 'slot', {
      sendTimeout: false,
    });
  }

  /**
   * Starts a plan that changes the number of shards. Follow it with `planStatus()`.
   * @param spec target shard count, distribution and limits
   * @throws QuorateError `conflict` if another plan is active, `plan_impossible` if the request cannot be satisfied
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()` before retrying
   * @example const plan = await client.reshard({ shards: 4 });
   */
  async reshard(spec: ReshardOptions): Promise<PlanView> {
    const { shards, replicas, dryRun, maxPauseMs, maxRateBytes, by, weights, excludeShards, excludeNodes, ...options } =
      spec;
    const limits = { max_pause_ms: maxPauseMs, max_rate_bytes: maxRateBytes };
    const parts = { by, weights, exclude_shards: excludeShards, exclude_nodes: excludeNodes };
    const body = { shards, replicas, dry_run: dryRun ?? false, ...limits, ...parts };
    return this.#admin('POST /v1/admin/reshard', body, options, 'moves');
  }

  /**
   * Starts a plan that moves specific slots to a shard.
   * @param options slots, destination and limits
   * @throws QuorateError `conflict` if another plan is active, `plan_impossible` if the request cannot be satisfied
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()` before retrying
   * @example await client.move({ slots: '0-99', to: 's2' });
   */
  async move({ slots, to, dryRun, maxPauseMs, maxRateBytes, ...options }: MoveOptions): Promise<PlanView> {
    const limits = { max_pause_ms: maxPauseMs, max_rate_bytes: maxRateBytes };
    return this.#admin('POST /v1/admin/move', { slots, to, dry_run: dryRun, ...limits }, options, 'moves');
  }

  /**
   * Pauses, resumes or cancels a plan. Cancelling does not undo batches that are already installed.
   * @param id plan ID
   * @throws QuorateError `not_found` for an unknown plan, `conflict` for a finished one
   * @example await client.planAction('p1', 'pause');
   */
  async planAction(id: string, action: PlanAction, options: CallOptions = {}): Promise<PlanView> {
    return this.#admin(`POST /v1/admin/reshard/{id}/${action}`, { id }, options, 'moves');
  }

  /**
   * Returns a plan and its progress, or null if there is none.
   * @param id plan ID; omit it for the latest plan with the plan history
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const finished = (await client.planStatus('p1'))?.state === 'done';
   */
  async planStatus(id?: string, options: CallOptions = {}): Promise<PlanView | null> {
    if (id === undefined) return this.#admin('GET /v1/admin/reshard', {}, options, 'moves').catch(nullIfNotFound);
    return this.#admin('GET /v1/admin/reshard/{id}', { id }, options, 'moves').catch(nullIfNotFound);
  }

  /**
   * Returns the key count, checksums and pause of each migrated batch, oldest first.
   * @param id plan ID
   * @throws QuorateError `not_found` for an unknown plan
   * @example const receipts = await client.planReceipts('p1');
   */
  async planReceipts(id: string, options: CallOptions = {}): Promise<readonly ReceiptView[]> {
    const receipts: ReceiptView[] = [];
    for (let after: number | undefined = 0; after !== undefined; ) {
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
   * Returns the most requested slots and keys.
   * @param options.limit maximum number of each; default 10
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { keys } = await client.hot({ limit: 5 });
   */
  async hot({ limit, ...options }: CallOptions & { readonly limit?: number } = {}): Promise<HotView> {
    return this.#admin('GET /v1/cluster/hot', { limit }, options, 'slots');
  }

  /**
   * Returns the load of each shard and the plan that `balance()` would start.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { state, plan } = await client.balanceStatus();
   */
  async balanceStatus(options: CallOptions = {}): Promise<BalanceView> {
    return this.#admin('GET /v1/admin/balance', {}, options, 'plan');
  }

  /**
   * Starts a plan that moves slots off overloaded shards. If nothing needs to move, its state stays `planned`.
   * @param options dry run and limits
   * @throws QuorateError `conflict` if another plan is active
   * @throws OutcomeUnknown if the plan may have started; check `planStatus()` before retrying
   * @example await client.balance({ maxPauseMs: 100 });
   */
  async balance({ dryRun, maxPauseMs, maxRateBytes, ...options }: BalanceOptions = {}): Promise<PlanView> {
    const limits = { max_pause_ms: maxPauseMs, max_rate_bytes: maxRateBytes };
    return this.#admin('POST /v1/admin/balance', { dry_run: dryRun ?? false, ...limits }, options, 'moves');
  }

  /**
   * Changes the balancing settings.
   * @param options at least one setting; omitted ones are unchanged
   * @throws QuorateError `invalid_body` for a value out of range
   * @example await client.setBalance({ auto: true });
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
   * @example await client.addNode('10.0.0.4:7101');
   */
  async addNode(peer: string, options: CallOptions = {}): Promise<NodeView> {
    return this.#admin('POST /v1/admin/nodes', { peer }, options, 'state', IDEMPOTENT);
  }

  /**
   * Starts draining a node. Once it has no replicas, it is removed permanently and disappears from `cluster()`.
   * @param id node ID
   * @throws QuorateError `not_found` if unknown or already removed, `plan_impossible` if too few nodes remain
   * @example await client.removeNode('n3');
   */
  async removeNode(id: string, options: CallOptions = {}): Promise<NodeView> {
    return this.#admin('DELETE /v1/admin/nodes/{id}', { id }, options, 'state');
  }

  /**
   * Returns the members of a shard and any change in progress.
   * @param shard shard ID
   * @throws QuorateError `not_found` for an unknown shard
   * @example const { members, joining } = await client.members('s1');
   */
  async members(shard: string, options: CallOptions = {}): Promise<MembersView> {
    return this.#admin('GET /v1/admin/shards/{id}/members', { id: shard }, options, 'members');
  }

  /**
   * Starts a membership change. Follow it with `members()`.
   * @param shard shard ID
   * @throws QuorateError `conflict` if another change is in progress
   * @throws OutcomeUnknown if the change may have started; check `members()` before retrying
   * @example await client.changeMembers('s1', { add: ['n4'], remove: ['n1'] });
   */
  async changeMembers(shard: string, { add, remove, ...options }: ChangeMembersOptions): Promise<MembersView> {
    return this.#admin('POST /v1/admin/shards/{id}/members', { id: shard, add, remove }, options, 'members');
  }

  /**
   * Transfers the leadership of a shard and waits for it to complete.
   * @param shard shard ID
   * @param to node ID of the new leader
   * @throws QuorateError `invalid_argument` if `to` is not a voting member
   * @example await client.transferLeader('s1', 'n2');
   */
  async transferLeader(shard: string, to: string, options: CallOptions = {}): Promise<LeaderView> {
    return this.#admin('POST /v1/admin/shards/{id}/transfer-leader', { id: shard, to }, options, 'leader', IDEMPOTENT);
  }

  /**
   * Returns the cluster-wide settings.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { rebuild_after } = await client.settings();
   */
  async settings(options: CallOptions = {}): Promise<SettingsView> {
    return this.#admin('GET /v1/admin/settings', {}, options, 'rebuild_after');
  }

  /**
   * Changes the cluster-wide settings. They are in effect when the call resolves.
   * @param options.rebuildAfter a duration of at least `1s`, or null to disable rebuilding
   * @throws QuorateError `invalid_body` for an invalid duration
   * @example await client.changeSettings({ rebuildAfter: '10m' });
   */
  async changeSettings({ rebuildAfter, ...options }: SettingsOptions): Promise<SettingsView> {
    return this.#admin('PUT /v1/admin/settings', { rebuild_after: rebuildAfter }, options, 'rebuild_after');
  }

  /**
   * Starts comparing the replicas of shards. Follow it with `verification()`.
   * @param options scope and limits; all shards by default
   * @throws OutcomeUnknown if it may have started; check `verifications()` before retrying
   * @example const { id } = await client.verify({ shards: ['s1'] });
   */
  async verify({ shards, plan, mibPerS, giveUpMs, ...options }: VerifyOptions = {}): Promise<VerifyView> {
    const body = { shards, plan, mib_per_s: mibPerS, give_up_ms: giveUpMs };
    return this.#admin('POST /v1/admin/verify', body, options, 'state');
  }

  /**
   * Returns a verification's progress and findings, or null if it is unknown or its coordinator has restarted.
   * @param id verification ID
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const clean = (await client.verification(id))?.result === 'clean';
   */
  async verification(id: string, options: CallOptions = {}): Promise<VerifyView | null> {
    return this.#admin('GET /v1/admin/verify/{id}', { id }, options, 'state').catch(nullIfNotFound);
  }

  /**
   * Lists recent verifications, newest first.
   * @param options.timeoutMs deadline of this call
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { runs } = await client.verifications();
   */
  async verifications(options: CallOptions = {}): Promise<VerifyRunsView> {
    return this.#admin('GET /v1/admin/verify', {}, options, 'runs');
  }

  /**
   * Cancels a verification and keeps its findings. Has no effect on a finished one.
   * @param id verification ID
   * @throws QuorateError `not_found` for an unknown verification
   * @example await client.cancelVerification(id);
   */
  async cancelVerification(id: string, options: CallOptions = {}): Promise<VerifyView> {
    return this.#admin('POST /v1/admin/verify/{id}/cancel', { id }, options, 'state', IDEMPOTENT);
  }

  /**
   * Calls any admin route. Input and response are typed by the route.
   * @param operation method and path template
   * @param input path, query and body fields, named as in the HTTP API
   * @throws OutcomeUnknown if a change may have been applied; a POST is then not retried
   * @example await client.request('GET /v1/admin/reshard/{id}/receipts', { id: 'p1', limit: 10 });
   */
  request<Op extends AdminOperation>(
    operation: Op,
    input: AdminRequest<Op>,
    options: CallOptions = {},
  ): Promise<AdminResponse<Op>> {
    return this.#admin(operation, input, options);
  }

  /**
   * Closes the client's connections. Await pending calls first.
   * @example client.close();
   */
  close(): void {
    this.#ownSend?.close();
  }

  #locateKey(key: KeyInput): { path: string; query: string[]; slot: number | null } {
    const bytes = keyBytes(key);
    const { path, base64url } = encodeKeyPath(bytes);
    return {
      path: `/v1/kv/${path}`,
      query: base64url ? ['enc=b64url'] : [],
      slot: this.#directory.slotOf(bytes),
    };
  }

  #timeoutOf(options: CallOptions): number {
    const timeoutMs = options.timeoutMs ?? this.#timeoutMs;
    if (!(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX)) {
      throw new RangeError(`timeoutMs: must be above 0 and at most ${TIMEOUT_MS_MAX}`);
    }
    return timeoutMs;
  }

  #read(path: string, query: readonly string[], options: CallOptions, slot: number | null) {
    const timeoutMs = this.#timeoutOf(options);
    return this.#caller.call({
      method: 'GET',
      path,
      query,
      headers: {},
      slot,
      safety: 'read',
      idempotencyKey: null,
      timeoutMs,
      sendTimeout: true,
    });
  }

  #write(
    method: 'PUT' | 'DELETE',
    key: KeyInput,
    options: PutOptions,
    parts: { readonly query: readonly string[]; readonly headers: Record<string, string>; readonly body?: Uint8Array },
  ) {
    checkHeaderValues(options);
    const { path, query, slot } = this.#locateKey(key);
    const { ifMatch, ifNoneMatch, idempotencyKey: given } = options;
    const idempotencyKey = given === false ? null : (given ?? newIdempotencyKey(this.#options.random));
    const headers = { ...parts.headers };
    if (ifMatch !== undefined) headers['If-Match'] = ifMatch === '*' ? '*' : `"${ifMatch}"`;
    if (ifNoneMatch !== undefined) headers['If-None-Match'] = ifNoneMatch;
    if (idempotencyKey !== null) headers['Idempotency-Key'] = idempotencyKey;
    // Only a revision makes a retry safe: "exists" and "does not exist" can become true again.
    const guarded = ifMatch !== undefined && ifMatch !== '*';
    const safety: RetrySafety = idempotencyKey !== null ? 'keyed' : guarded ? 'guarded' : 'once';
    const call: Call = {
      method,
      path,
      query: [...query, ...parts.query],
      headers,
      ...(parts.body === undefined ? {} : { body: parts.body }),
      slot,
      safety,
      idempotencyKey,
      timeoutMs: this.#timeoutOf(options),
      sendTimeout: true,
    };
    return this.#caller.call(call);
  }

  /** @param requiredField a field that the response must have, to detect an endpoint that is not a Quorate node */
  async #admin<Op extends AdminOperation>(
    operation: Op,
    input: AdminRequest<Op>,
    options: CallOptions,
    requiredField?: keyof AdminResponse<Op> & string,
    overrides: Partial<Call> = {},
  ): Promise<AdminResponse<Op>> {
    const response = await this.#caller.call({
      ...encodeAdminRequest(operation, input),
      slot: null,
      idempotencyKey: null,
      timeoutMs: this.#timeoutOf(options),
      sendTimeout: true,
      ...overrides,
    });
    return readView<AdminResponse<Op>>(response, requiredField);
  }
}
