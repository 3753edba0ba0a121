/** In-memory fakes of a node's key and admin services, which record the calls made by the HTTP layer. */
import { randomBytes } from 'node:crypto';
import { ADMIN_ROUTE_NAMES, type AdminRouteName } from '../../../../src/kv/api/admin/routes.ts';
import type { Condition } from '../../../../src/kv/api/data/keys.ts';
import type {
  AdminService,
  DeleteRangeOutcome,
  KeyRange,
  KvOutcome,
  KvRequest,
  KvService,
  ListedItem,
  ListOutcome,
  ListRangeRequest,
  ReadinessView,
  RequestContext,
  Result,
  Session,
  TxnOutcome,
  TxnRequest,
} from '../../../../src/kv/api/index.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import { deleteListed } from '../../../../src/kv/data/delete/delete-listed.ts';
import { type DeleteRangeOptions, deleteRange } from '../../../../src/kv/data/delete/delete-range.ts';
import { runBatch } from '../../../../src/kv/data/routing/batch.ts';
import { openSession } from '../../../../src/kv/data/routing/session.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

interface Stored {
  key: Buffer;
  value: Buffer;
  contentType: string;
  revision: number;
  version: number;
  ttlMs: number;
}

const maps = new ShardMapCache();
const clock = new SimClock(new SimScheduler());

export class FakeKv implements KvService {
  readonly maxReadBytes = 2 ** 24;
  /** Leases are tested against a simulated cluster. */
  leases = new Proxy({} as KvService['leases'], {
    get: () => async () => ({ ok: false, error: { code: 'unavailable', detail: 'no leases' } }),
  });
  /** So are logs. */
  logs = new Proxy({} as KvService['logs'], {
    get: () => async () => ({ ok: false, error: { code: 'unavailable', detail: 'no logs' } }),
  });
  /** And snapshots. */
  snapshots = new Proxy({} as KvService['snapshots'], {
    get: () => async () => ({ ok: false, error: { code: 'unavailable', detail: 'no snapshots' } }),
  });
  getIn = async (): Promise<KvOutcome> => ({ kind: 'failed', error: { code: 'unavailable', detail: 'no snapshots' } });
  readonly records = new Map<string, Stored>();
  readonly requests: { request: KvRequest; context: RequestContext }[] = [];
  readonly lists: { request: ListRangeRequest; context: RequestContext }[] = [];
  /** If set, the outcome of every request. */
  scripted: KvOutcome | null = null;
  /** If set, requests wait here until the test releases them. */
  held: (() => void)[] | null = null;
  throws: Error | null = null;
  mapEpoch = 7;
  /** If true, a key's first byte is its shard. */
  sharded = false;
  #revision = 0;

  cluster: string | null = 'c1';

  clusterId(): string | null {
    return this.cluster;
  }

  epoch(): number {
    return this.mapEpoch;
  }

  cursors: KvService['cursors'] = { save() {}, find: async () => null };
  #receive: Parameters<KvService['messages']['setReceiver']>[0] = () => 0;
  messages: KvService['messages'] = {
    publish: async (messages) => ({ ok: true, value: messages.map(this.#receive) }),
    setReceiver: (receive) => {
      this.#receive = receive;
    },
  };
  lockersOf = (): number[] => [];
  unreachableShards = (): number[] => [];
  unixMs = Date.now;
  peers: KvService['peers'] = { nodes: () => [], define: () => async () => new Map() };
  requireLevel = () => null;
  estimateKeys = async () => null;
  readKeys: KvService['readKeys'] = async () => ({ code: 'unavailable', detail: 'no snapshot reads' });
  reserve: KvService['reserve'] = async () => ({ hasWaited: false, release() {} });

  shardOf(key: Buffer): number | null {
    return this.sharded ? key[0]! : null;
  }

  openSession(token: string | undefined): Result<Session> {
    return openSession(maps, token);
  }

  execute(request: KvRequest, context: RequestContext, done: (outcome: KvOutcome) => void): void {
    this.requests.push({ request, context });
    if (this.throws !== null) throw this.throws;
    const respond = (): void => done(this.scripted ?? this.#apply(request));
    if (this.held !== null) this.held.push(respond);
    else respond();
  }

  batch(requests: readonly KvRequest[], context: RequestContext): Promise<KvOutcome[]> {
    return runBatch(
      {
        clock,
        router: { execute: this.execute.bind(this), newBatch: () => ({ overflow: null }) as never },
        shardOf: (key) => this.shardOf(key),
      },
      requests,
      context,
    );
  }

  async transact(_txn: TxnRequest): Promise<TxnOutcome> {
    return { kind: 'transacted', succeeded: true, results: [] };
  }

  async checkDeletable(): Promise<null> {
    return null;
  }

  deleteRange(range: KeyRange, context: RequestContext): Promise<DeleteRangeOutcome> {
    return deleteRange(this.#deletions, range, context);
  }

  deleteListed: KvService['deleteListed'] = (items, context) => deleteListed(this.#deletions, items, context);

  /** As below feature level 6, so that every deletion goes through `batch`. */
  readonly #deletions: DeleteRangeOptions = {
    clock,
    randomBytes,
    list: (request, context) => this.list(request, context),
    batch: (requests, context) => this.batch(requests, context),
    reserve: this.reserve,
    checkDeletable: () => this.checkDeletable(),
    shardOf: (key) => this.shardOf(key),
    requireLevel: () => ({ code: 'upgrade_required', detail: '' }),
    propose: () => Promise.reject(new Error('no shards')),
    isAudited: () => false,
  };

  #apply(request: KvRequest): KvOutcome {
    const name = Buffer.from(request.key).toString('hex');
    const old = this.records.get(name);
    if (request.kind === 'get') {
      if (old === undefined) return { kind: 'missing', shard: 's1' };
      const expiresInMs = old.ttlMs === 0 ? null : old.ttlMs;
      return { kind: 'found', ...old, expiresInMs, shard: 's1' };
    }
    if (!holds(request.condition, old))
      return { kind: 'precondition_failed', revision: old?.revision ?? null, shard: 's1' };
    if (request.kind === 'delete') {
      if (old === undefined) return { kind: 'missing', shard: 's1' };
      this.records.delete(name);
      return { kind: 'deleted', revision: ++this.#revision, shard: 's1' };
    }
    if (request.kind !== 'put') return { kind: 'missing', shard: 's1' };
    const record: Stored = {
      key: Buffer.from(request.key),
      value: Buffer.from(request.value),
      contentType: request.contentType,
      revision: ++this.#revision,
      version: (old?.version ?? 0) + 1,
      ttlMs: request.ttlMs,
    };
    this.records.set(name, record);
    return {
      kind: 'stored',
      created: old === undefined,
      revision: record.revision,
      version: record.version,
      shard: 's1',
    };
  }

  watch: KvService['watch'] = async () => ({ ok: false, error: { code: 'unavailable', detail: 'no watches' } });

  async list(request: ListRangeRequest, context: RequestContext): Promise<ListOutcome> {
    this.lists.push({ request, context });
    if (this.throws !== null) throw this.throws;
    if (this.scripted?.kind === 'failed') return this.scripted;
    const inside = [...this.records.values()]
      .filter(({ key }) => key.compare(request.start) >= 0 && (request.end === null || key.compare(request.end) < 0))
      .sort((a, b) => a.key.compare(b.key));
    const items: ListedItem[] = inside.slice(0, request.limit).map((record) => ({
      ...record,
      value: request.keysOnly ? Buffer.alloc(0) : record.value,
      expiresMs: 0,
      expiresInMs: record.ttlMs === 0 ? null : record.ttlMs,
    }));
    return { kind: 'page', items, next: inside[request.limit]?.key ?? null };
  }
}

function holds(condition: Condition, old: Stored | undefined): boolean {
  switch (condition.kind) {
    case 'none':
      return true;
    case 'exists':
      return old !== undefined;
    case 'absent':
      return old === undefined;
    case 'revision':
      return old?.revision === condition.revision;
  }
}

export const RESPONSE = { id: 'x1', state: 'running' };

/** Records every admin call as `[route, input, timeoutMs]` and returns a canned response. */
export class FakeAdmin {
  readonly calls: [AdminRouteName, object, number][] = [];
  /** Returned by every route: the HTTP layer reads only `id` and `state`. */
  result: Result<object> = { ok: true, value: RESPONSE };
  throws: Error | null = null;
  readiness: ReadinessView = { ready: true, checks: [{ name: 'map', ok: true, detail: 'epoch 7' }] };

  readonly service: AdminService = Object.fromEntries([
    ['readiness', () => this.readiness],
    ...ADMIN_ROUTE_NAMES.map((name) => [
      name,
      async (input: object, timeoutMs: number) => {
        this.calls.push([name, input, timeoutMs]);
        if (this.throws !== null) throw this.throws;
        return this.result;
      },
    ]),
  ]);
}
