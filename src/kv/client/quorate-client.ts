/**
 * The client without the map: keys and cluster calls as methods. It knows how requests look; when and where they are sent
 * (again) is the caller's business (`retrying-caller.ts`), who leads what the directory's (`leader-directory.ts`).
 */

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
import { type Call, RetryingCaller, type Safety } from './retrying-caller.js';
import { drawIdempotencyKey, systemClock, systemRandom } from './system-ports.js';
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
    throw new RangeError(`endpoint ${JSON.stringify(endpoint)}: must look like http://127.0.0.1:7001`);
  }
  return endpoint.replace(/\/+$/, '');
}

function readQuery({ consistency, maxStalenessMs }: ReadOptions): string[] {
  return [
    ...(consistency === undefined ? [] : [`consistency=${consistency}`]),
    ...(maxStalenessMs === undefined ? [] : [`max_staleness=${maxStalenessMs}ms`]),
  ];
}

/** Goes to the endpoints given, in turn; nodes pass its requests on. Has the same methods and retries as `QuorateClient`. */
export class QuorateClient {
  readonly #options: QuorateClientOptions;
  readonly #timeoutMs: number;
  readonly #directory: LeaderDirectory;
  readonly #caller: RetryingCaller;
  readonly #ownSend: AxiosSend | null;

  /** @throws RangeError for endpoints that are no URLs, or a timeout out of range */
  constructor(options: QuorateClientOptions) {
    if (options.endpoints.length === 0) throw new RangeError('endpoints: at least one is needed');
    const clock = options.clock ?? systemClock;
    const random = options.random ?? systemRandom;
    this.#options = options;
    this.#timeoutMs = options.timeoutMs ?? TIMEOUT_MS_DEFAULT;
    this.#directory = new LeaderDirectory({
      endpoints: [...new Set(options.endpoints.map(checkEndpoint))],
      nowMs: () => clock.monotonicMs(),
      chance: () => random.next(),
      direct: options.direct ?? true,
    });
    this.#ownSend = options.send === undefined ? createAxiosSend() : null;
    const send = options.send ?? this.#ownSend?.send;
    if (send === undefined) throw new Error('invariant: a client has a way to send');
    this.#caller = new RetryingCaller({
      send,
      clock,
      random,
      directory: this.#directory,
      failFast: options.failFast ?? false,
    });
  }

  /**
   * Stores a value. Text is stored as its UTF-8.
   * @throws QuorateError `precondition_failed` (with the key's revision now), or any other refusal
   * @throws OutcomeUnknown
   */
  async put(key: KeyInput, value: string | Uint8Array, options: PutOptions = {}): Promise<PutResult> {
    const { ttl, contentType } = options;
    const query = ttl === undefined ? [] : [`ttl=${typeof ttl === 'number' ? `${ttl}ms` : encodeURIComponent(ttl)}`];
    const headers = { 'Content-Type': contentType ?? 'application/octet-stream' };
    const body = typeof value === 'string' ? Buffer.from(value, 'utf8') : value;
    return readStored(await this.#write('PUT', key, options, { query, headers, body }));
  }

  /** null: there is no such key. */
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
   * null: there was no such key.
   * @throws QuorateError @throws OutcomeUnknown
   */
  async delete(key: KeyInput, options: WriteOptions = {}): Promise<{ readonly revision: string } | null> {
    try {
      return readDeleted(await this.#write('DELETE', key, options, { query: [], headers: {} }));
    } catch (error) {
      if (error instanceof QuorateError && error.code === 'key_not_found') return null;
      throw error;
    }
  }

  /** One page, in byte order of the keys. Only a missing cursor means the end. */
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

  /** Page after page. Not a snapshot: a key that is there throughout appears exactly once. */
  async *listPages(options: ListOptions = {}): AsyncGenerator<readonly ListedKey[], void, void> {
    let cursor: string | null = null;
    do {
      const page: ListedPage = await this.listPage(cursor === null ? options : { ...options, cursor });
      yield page.items;
      cursor = page.cursor;
    } while (cursor !== null);
  }

  /** Key after key. */
  async *list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, void> {
    for await (const items of this.listPages(options)) yield* items;
  }

  async cluster(options: CallOptions = {}): Promise<ClusterView> {
    const view = await this.#admin('GET /v1/cluster', {}, options, 'shards');
    this.#directory.learn(view);
    return view;
  }

  /** `epoch`: an earlier map. `waitEpoch`: once the map has reached it, or after at most 10 s the map as it is. */
  async map(options: CallOptions & { readonly epoch?: number; readonly waitEpoch?: number } = {}): Promise<MapView> {
    return this.#admin(
      'GET /v1/cluster/map',
      { epoch: options.epoch, wait_epoch: options.waitEpoch },
      options,
      'shards',
    );
  }

  async locate(key: KeyInput, options: CallOptions = {}): Promise<LocateView> {
    return this.#admin('GET /v1/cluster/locate', { key: Buffer.from(keyBytes(key)) }, options, 'slot', {
      waits: false,
    });
  }

  /** Plans, and unless `dryRun` starts. Never sent twice: after `OutcomeUnknown` ask `planStatus()`. */
  async reshard(wish: ReshardOptions): Promise<PlanView> {
    const { shards, replicas, dryRun, maxPauseMs, maxRateBytes, by, weights, excludeShards, excludeNodes, ...options } =
      wish;
    const limits = { max_pause_ms: maxPauseMs, max_rate_bytes: maxRateBytes };
    const parts = { by, weights, exclude_shards: excludeShards, exclude_nodes: excludeNodes };
    const body = { shards, replicas, dry_run: dryRun ?? false, ...limits, ...parts };
    return this.#admin('POST /v1/admin/reshard', body, options, 'moves');
  }

  async move({ slots, to, dryRun, maxPauseMs, maxRateBytes, ...options }: MoveOptions): Promise<PlanView> {
    const limits = { max_pause_ms: maxPauseMs, max_rate_bytes: maxRateBytes };
    return this.#admin('POST /v1/admin/move', { slots, to, dry_run: dryRun, ...limits }, options, 'moves');
  }

  async planAction(id: string, action: PlanAction, options: CallOptions = {}): Promise<PlanView> {
    return this.#admin(`POST /v1/admin/reshard/{id}/${action}`, { id }, options, 'moves');
  }

  /** Without an id: the latest plan, and the history. null: there has never been one, or none of that id. */
  async planStatus(id?: string, options: CallOptions = {}): Promise<PlanView | null> {
    if (id === undefined) return this.#admin('GET /v1/admin/reshard', {}, options, 'moves').catch(nullIfNotFound);
    return this.#admin('GET /v1/admin/reshard/{id}', { id }, options, 'moves').catch(nullIfNotFound);
  }

  /** What the batches of a plan have proved so far, oldest first. */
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

  /** The slots and keys that are asked for most: `limit` of each at most, 10 by default. */
  async hot({ limit, ...options }: CallOptions & { readonly limit?: number } = {}): Promise<HotView> {
    return this.#admin('GET /v1/cluster/hot', { limit }, options, 'slots');
  }

  /** What shards carry, and what would be done about it. */
  async balanceStatus(options: CallOptions = {}): Promise<BalanceView> {
    return this.#admin('GET /v1/admin/balance', {}, options, 'plan');
  }

  /**
   * Relieves overloaded shards. Where there is nothing to move, nothing is started and the plan's state is `planned`. Never
   * sent twice, as `reshard`.
   */
  async balance({ dryRun, maxPauseMs, maxRateBytes, ...options }: BalanceOptions = {}): Promise<PlanView> {
    const limits = { max_pause_ms: maxPauseMs, max_rate_bytes: maxRateBytes };
    return this.#admin('POST /v1/admin/balance', { dry_run: dryRun ?? false, ...limits }, options, 'moves');
  }

  /** What is left out stays as it is. */
  async setBalance({
    auto,
    limitPercent,
    holdSeconds,
    ...options
  }: BalanceSettingsOptions): Promise<BalanceSettingsView> {
    const body = { auto, limit_percent: limitPercent, hold_s: holdSeconds };
    return this.#admin('PUT /v1/admin/balance', body, options, 'auto');
  }

  /** `peer`: `host:port` of a node that runs and belongs to no cluster yet. The node as the cluster knows it then. */
  async addNode(peer: string, options: CallOptions = {}): Promise<NodeView> {
    return this.#admin('POST /v1/admin/nodes', { peer }, options, 'state', IDEMPOTENT);
  }

  /**
   * Begins to move the node's replicas off; once none is left it leaves for good, and `cluster()` does not show it any more.
   * @throws QuorateError `not_found` also for a node that has left already
   */
  async removeNode(id: string, options: CallOptions = {}): Promise<NodeView> {
    return this.#admin('DELETE /v1/admin/nodes/{id}', { id }, options, 'state');
  }

  /** The members of a shard, and where a change of them is. */
  async members(shard: string, options: CallOptions = {}): Promise<MembersView> {
    return this.#admin('GET /v1/admin/shards/{id}/members', { id: shard }, options, 'members');
  }

  /** Begins the change; `members()` tells how far it is. Never sent twice: after `OutcomeUnknown` look there first. */
  async changeMembers(shard: string, { add, remove, ...options }: ChangeMembersOptions): Promise<MembersView> {
    return this.#admin('POST /v1/admin/shards/{id}/members', { id: shard, add, remove }, options, 'members');
  }

  /** Resolves once `to`, a member, leads the shard. */
  async transferLeader(shard: string, to: string, options: CallOptions = {}): Promise<LeaderView> {
    return this.#admin('POST /v1/admin/shards/{id}/transfer-leader', { id: shard, to }, options, 'leader', IDEMPOTENT);
  }

  /** What is set for the whole cluster. */
  async settings(options: CallOptions = {}): Promise<SettingsView> {
    return this.#admin('GET /v1/admin/settings', {}, options, 'rebuild_after');
  }

  /** In force once it resolves. */
  async changeSettings({ rebuildAfter, ...options }: SettingsOptions): Promise<SettingsView> {
    return this.#admin('PUT /v1/admin/settings', { rebuild_after: rebuildAfter }, options, 'rebuild_after');
  }

  /** Begins a verification; `verification()` tells how far it is. Never sent twice: after `OutcomeUnknown` see `verifications()`. */
  async verify({ shards, plan, mibPerS, giveUpMs, ...options }: VerifyOptions = {}): Promise<VerifyView> {
    const body = { shards, plan, mib_per_s: mibPerS, give_up_ms: giveUpMs };
    return this.#admin('POST /v1/admin/verify', body, options, 'state');
  }

  /** null: no node knows it, or the one that did has started again since. */
  async verification(id: string, options: CallOptions = {}): Promise<VerifyView | null> {
    return this.#admin('GET /v1/admin/verify/{id}', { id }, options, 'state').catch(nullIfNotFound);
  }

  /** Those that nodes remember, newest first. */
  async verifications(options: CallOptions = {}): Promise<VerifyRunsView> {
    return this.#admin('GET /v1/admin/verify', {}, options, 'runs');
  }

  /** What it has found so far stays; again, or too late: no effect. */
  async cancelVerification(id: string, options: CallOptions = {}): Promise<VerifyView> {
    return this.#admin('POST /v1/admin/verify/{id}/cancel', { id }, options, 'state', IDEMPOTENT);
  }

  /**
   * Calls any admin route, with the field names of the HTTP API. Input and response are typed by the route. A POST that
   * may have taken effect is not retried.
   * @example await client.request('GET /v1/admin/reshard/{id}/receipts', { id: 'p1', limit: 10 });
   */
  request<Op extends AdminOperation>(
    operation: Op,
    input: AdminRequest<Op>,
    options: CallOptions = {},
  ): Promise<AdminResponse<Op>> {
    return this.#admin(operation, input, options);
  }

  /** Ends idle connections. Calls in progress end as they may. */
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
      waits: true,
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
    const idempotencyKey = given === false ? null : (given ?? drawIdempotencyKey(this.#options.random));
    const headers = { ...parts.headers };
    if (ifMatch !== undefined) headers['If-Match'] = ifMatch === '*' ? '*' : `"${ifMatch}"`;
    if (ifNoneMatch !== undefined) headers['If-None-Match'] = ifNoneMatch;
    if (idempotencyKey !== null) headers['Idempotency-Key'] = idempotencyKey;
    // "Must exist" and "must not exist" may come true again in between; a revision never does.
    const guarded = ifMatch !== undefined && ifMatch !== '*';
    const safety: Safety = idempotencyKey !== null ? 'keyed' : guarded ? 'guarded' : 'once';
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
      waits: true,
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
      waits: true,
      ...overrides,
    });
    return readView<AdminResponse<Op>>(response, requiredField);
  }
}
