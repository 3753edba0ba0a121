/** Keeps each client's share of a node's memory and time, and enforces the limits of its roles. */
import { ANONYMOUS, type Limits, type Principal } from '../../api/auth/access.ts';
import { type Allowance, OVERLOADS, type Reservation } from '../../api/limits/allowance.ts';
import { BytePool, Claim, Share } from './byte-pool.ts';
import type { LimitedUsage, SiblingUsage } from './sibling-usage.ts';
import { ClientTurnBudget, TurnScheduler } from './turn-scheduler.ts';

const MIB = 1_048_576;
const NO_LIMITS: Limits = {};
const SWEEP_MS = 10_000;
/**
 * Limits the work in flight (see `workOf`) to eight full batches, or ten values of 1 MiB. More would add no throughput,
 * but would queue in the logs ahead of other clients' writes, until replicas lag and leaders change.
 */
const MAX_WORK = 32 * MIB;
/** On a busy or slow cluster, even that is seconds of work. So it is also limited to what takes about this long. */
const WORK_MS = 250;
/** See `Client.maxReservations`. */
const MAX_READ_AHEAD = 8;
const BACK_OFF_MS = 2_500;

export class Client extends Share {
  readonly name: string;
  readonly work: Share;
  /** The categories in which the client has ever reserved work. */
  readonly workCategories = new Set<string>();
  /** The open connections whose latest request was this client's. */
  connections = 0;
  readonly #siblings: SiblingUsage | undefined;
  #limits = NO_LIMITS;
  /**
   * The state of the rate limit (the generic cell rate algorithm, ITU-T I.371). Each request moves this time forward by
   * 1/rate, and requests are rejected while it is a second ahead of the clock.
   */
  #paidAtMs = 0;

  constructor(name: string, pool: BytePool, work: BytePool, turns: ClientTurnBudget, siblings?: SiblingUsage) {
    super(pool, turns);
    this.#siblings = siblings;
    this.work = new Share(work, turns, this.overload);
    this.name = name;
  }

  /**
   * In a lasting overload, only a few more uploads get memory than their shard is executing. The others would be read
   * only to be rejected when they wait for work.
   */
  override maxReservations(category: string): number {
    if (!this.workCategories.has(category) || !this.overload.isActive(performance.now()))
      return Number.POSITIVE_INFINITY;
    return (this.work.categories.get(category)?.reservations ?? 0) + MAX_READ_AHEAD;
  }

  get limits(): Limits {
    return this.#limits;
  }

  set limits(limits: Limits) {
    if (limits === this.#limits) return;
    // A client that is new here keeps what it owes for its requests to other workers.
    if (this.#limits !== NO_LIMITS && limits.requests_per_second !== this.#limits.requests_per_second)
      this.#paidAtMs = 0;
    this.#limits = limits;
    // The memory is divided among the workers, and so is a role's part of it.
    this.limitBytes = (limits.inflight_bytes ?? Number.POSITIVE_INFINITY) / (this.#siblings?.workers ?? 1);
  }

  get isIdle(): boolean {
    return (
      this.connections === 0 &&
      this.categories.size + this.work.categories.size === 0 &&
      this.#paidAtMs <= performance.now()
    );
  }

  /** Counts a request, unless it exceeds the rate limit. A second's worth of requests may arrive at once. */
  tryCount(): boolean {
    if (this.#limits.requests_per_second === undefined) return true;
    if (this.#paidAtMs - performance.now() > 1_000 - 1_000 / this.#limits.requests_per_second) return false;
    this.count(1);
    return true;
  }

  /** Counts further operations of a request that has been admitted. Later requests pay for them. */
  count(operations: number): void {
    const rate = this.#limits.requests_per_second;
    if (rate === undefined) return;
    const costMs = (operations * 1_000) / rate;
    this.charge(costMs);
    this.#siblings?.addCost(this.name, costMs);
  }

  charge(costMs: number): void {
    this.#paidAtMs = Math.max(this.#paidAtMs, performance.now()) + costMs;
  }

  get siblingWatches(): number {
    return this.#siblings?.watches.get(this.name) ?? 0;
  }
}

/** One request of a client. */
export class RequestClaim extends Claim implements Allowance {
  declare readonly share: Client;
  #work: Claim | null = null;

  get client(): string {
    return this.share.name;
  }

  get maxWatches(): number {
    return this.share.limits.watches ?? Number.POSITIVE_INFINITY;
  }

  get siblingWatches(): number {
    return this.share.siblingWatches;
  }

  get shortages(): number {
    return this.share.shortages;
  }

  work(category: string): Reservation {
    this.share.workCategories.add(category);
    this.#work ??= new Claim(this.share.work);
    return this.#work.reservation(category);
  }

  override release(): void {
    super.release();
    this.#work?.release();
  }

  countOperations(count: number): void {
    this.share.count(count);
  }
}

export class Clients {
  readonly scheduler = new TurnScheduler();
  /** Separate pools keep data requests, admin requests and clients without a token from starving each other. */
  readonly pools: Readonly<Record<'data' | 'admin' | 'anonymous', BytePool>>;
  /** Counts the requests that a role's rate limit has rejected. */
  rateLimited = 0;
  readonly #work: BytePool;
  readonly #siblings: SiblingUsage | undefined;
  readonly #byName = new Map<string, Client>();
  #sweptMs = 0;

  /** @param limitBytes the size of the data pool. The other two pools together add a third of that. */
  constructor(limitBytes: number, siblings?: SiblingUsage) {
    this.#siblings = siblings;
    this.#work = new BytePool(MAX_WORK, { minQueueBytes: 3 * MAX_WORK, rejection: OVERLOADS.work, paceMs: WORK_MS });
    this.pools = {
      data: new BytePool(limitBytes, { minQueueBytes: Math.min(limitBytes, 48 * MIB), backOffMs: BACK_OFF_MS }),
      admin: new BytePool(Math.max(MIB, limitBytes / 4)),
      anonymous: new BytePool(Math.max(MIB, limitBytes / 12)),
    };
  }

  /**
   * Returns the client that a request belongs to. Idle clients are forgotten, so the caller must increment
   * `connections` before it returns to the event loop.
   * @param principal null without a valid token
   * @param isAdminRoute false for requests on keys
   */
  of(principal: Principal | null, address: string | undefined, isAdminRoute: boolean): Client {
    if (principal === null) return this.#get(`anonymous ${address}`, this.pools.anonymous);
    const name = principal === ANONYMOUS ? `address ${address}` : (principal.id ?? principal.name);
    const usesAdminPool = isAdminRoute && (principal.allows('monitor') || principal.allows('backup'));
    if (usesAdminPool) return this.#get(`admin ${name}`, this.pools.admin);
    const client = this.#get(name, this.pools.data);
    client.limits = principal.limits;
    return client;
  }

  /** Counts what the node's other workers have reported. */
  addUsage({ costsMs, watches }: LimitedUsage): void {
    for (const [name, costMs] of costsMs) this.#get(name, this.pools.data).charge(costMs);
    this.#siblings!.watches = watches;
  }

  /** Reports the number of a client's watches to the node's other workers, if its roles limit it. */
  noteWatches(name: string, count: number): void {
    this.#siblings!.setWatches(name, this.#byName.get(name)?.limits.watches === undefined ? 0 : count);
  }

  #get(name: string, pool: BytePool): Client {
    let client = this.#byName.get(name);
    if (client === undefined) {
      this.#forgetIdle();
      const { scheduler } = this;
      client = new Client(
        name,
        pool,
        this.#work,
        pool === this.pools.anonymous ? scheduler.anonymous : new ClientTurnBudget(scheduler),
        this.#siblings,
      );
      this.#byName.set(name, client);
    }
    return client;
  }

  #forgetIdle(): void {
    const nowMs = performance.now();
    if (nowMs - this.#sweptMs < SWEEP_MS) return;
    this.#sweptMs = nowMs;
    for (const [name, client] of this.#byName) if (client.isIdle) this.#byName.delete(name);
  }
}
