/**
 * The client workload: production clients that issue seeded random operations. Reads and writes are recorded for the
 * linearizability checker. Lists, stale reads and expiry are checked here.
 */

import type { Answer, Condition, HistoryRecorder, Invocation } from '../../../src/kv/chaos/checker/history.ts';
import { REJECTIONS } from '../../../src/kv/chaos/workloads/calls.ts';
import { OutcomeUnknown, type QuorateClient, QuorateError } from '../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { containsSlot, type SlotRanges, slotOfKey } from '../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import type { Trace } from '../common/trace.ts';
import { AcknowledgedRevisions } from './acknowledged-revisions.ts';
import { ChaosWorkloads } from './chaos-workloads.ts';
import { Counters } from './counters.ts';
import { RangeDeletions } from './range-deletions.ts';
import type { RedisClients } from './redis-clients.ts';
import { RetriedBatches } from './retried-batches.ts';

export interface WorkloadOptions {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly endpoints: readonly string[];
  /** The current members, which may include none of the initial ones. */
  readonly servingEndpoints: () => readonly string[];
  readonly random: SeededRandom;
  readonly history: HistoryRecorder;
  readonly trace: Trace;
  /** How early a key may expire, given this run's clock faults. */
  readonly earlyMs: () => number;
  /** How far a stale read may exceed its bound. */
  readonly lateMs: number;
  /** True once a disk is corrupt, which makes checksum errors legitimate. */
  readonly anyCorrupt: () => boolean;
  readonly failed: (what: string) => void;
}

/** The kinds of traffic that a fault can direct at a range of slots. */
export type TargetedTraffic = 'transactions' | 'remove' | 'rewrite' | 'list' | 'short_lived';

export interface WorkloadStats {
  ok: number;
  rejected: number;
  unknown: number;
  lists: number;
  stale: number;
  expired: number;
  redisWrites: number;
}

/** Keys written once before the faults start. Every list must return each exactly once. */
export const FIXED_KEYS: readonly string[] = Array.from({ length: 60 }, (_, i) => `fixed/${i}`);
const FIXED_SLOTS: readonly number[] = FIXED_KEYS.map((key) => slotOfKey(Buffer.from(key)));

const BURST_WRITES = 12;
const BURST_BYTES = 40_000;
/** The `*_CLIENT_ID` constants start ranges of history client ids: overlapping operations each need their own. */
const BURST_CLIENT_ID = 200;
const RACE_CLIENT_ID = 300;
const RACING_READS = 12;
const TARGETED_CLIENT_ID = 1_000;
const TARGETED_CLIENTS = 4;
/** Keys touched by one burst of targeted traffic. */
const TARGETED_KEYS = 3;
/** Short-lived keys written per targeted key. */
const SHORT_LIVED_KEYS = 8;

/** The explicit bound of every other stale read, and the server's default bound. */
const MAX_STALE_MS = 1_000;
const STALE_LIMIT_MS = 10_000;

/** Timeout of a repeated write; deliberately different from every client's default. */
const REPEATED_MS = 1_500;

const CORRUPT_READS = 10;
const CORRUPT_READ_INTERVAL_MS = 700;

/** Fast polling starts this long before a key expires. */
const EAGER_MS = 300;
/** A key must be gone this long after its expiry, even across leader changes. */
const EXPIRY_GRACE_MS = 30_000;

function conditionOf(options: { readonly ifMatch?: string; readonly ifNoneMatch?: '*' }): Condition {
  if (options.ifMatch === '*') return { kind: 'exists' };
  if (options.ifMatch !== undefined) return { kind: 'revision', revision: Number(options.ifMatch) };
  return options.ifNoneMatch === undefined ? { kind: 'none' } : { kind: 'absent' };
}

/** Returns a hash tag that places other keys in this key's slot. */
const tagOf = (key: string): string => /^\{.*?\}/.exec(key)?.[0] ?? `{${key}}`;

const hostOf = (endpoint: string): string => new URL(endpoint).hostname;

export class Workload {
  #listedKey = 0;
  #listedValue = 0;
  readonly stats: WorkloadStats = { ok: 0, rejected: 0, unknown: 0, lists: 0, stale: 0, expired: 0, redisWrites: 0 };
  readonly #options: WorkloadOptions;
  readonly #random: SeededRandom;
  readonly #clients: QuorateClient[] = [];
  /** Keys that clients contend for. */
  readonly contended: readonly string[];
  readonly #clientCount: number;
  readonly #thinkMs: number;
  /** All values ever submitted, by key. A stale read may return any of them. */
  readonly #written = new Map<string, Set<string>>();
  readonly #acknowledged = new AcknowledgedRevisions();
  readonly #bursts: boolean;
  readonly #targeted: SeededRandom;
  /** The last acknowledged revision of each key. */
  readonly #newest = new Map<string, string>();
  readonly #targetedClients: readonly QuorateClient[];
  readonly #restrictedClients = new Map<string, QuorateClient>();
  #targetedOperations = 0;
  #chaosWorkloads: ChaosWorkloads | null = null;
  #running = true;
  readonly #counters: Counters;
  readonly #rangeDeletions: RangeDeletions;
  readonly #retriedBatches: RetriedBatches;
  #open = 0;

  constructor(options: WorkloadOptions) {
    this.#options = options;
    this.#counters = new Counters(options);
    this.#rangeDeletions = new RangeDeletions(options);
    this.#retriedBatches = new RetriedBatches(options);
    this.#random = options.random.fork('workload');
    const random = this.#random;
    // Some share a slot, by their hash tag.
    this.contended = Array.from({ length: random.int(2, 10) }, (_, i) => (random.chance(0.4) ? `{t}k${i}` : `k${i}`));
    this.#clientCount = random.int(3, 8);
    // 5 to 22 operations per second in total. More would only make each seed more expensive.
    this.#thinkMs = (1_000 * this.#clientCount) / random.between(5, 22);
    this.#bursts = random.chance(0.15);
    this.#targeted = random.fork('haste');
    this.#targetedClients = Array.from({ length: TARGETED_CLIENTS }, (_, i) => this.#client(`hasty-${i}`));
  }

  get open(): number {
    return this.#open + this.#counters.open + this.#rangeDeletions.open + this.#retriedBatches.open;
  }

  #client(name: string): QuorateClient {
    const { endpoints } = this.#options;
    const random = this.#random.fork(name);
    // Some clients always use one node, as behind a load balancer, even if it is a deposed leader.
    const sticky = random.chance(0.5);
    return this.#clientOf(
      random,
      sticky ? [random.pick(endpoints)] : random.shuffle(endpoints),
      random.pick([2_000, 5_000, 10_000]),
      !sticky && random.chance(0.5),
    );
  }

  #clientOf(random: SeededRandom, endpoints: readonly string[], timeoutMs: number, direct: boolean): QuorateClient {
    const client = this.#options.http.client({ endpoints, timeoutMs, direct, random });
    this.#clients.push(client);
    return client;
  }

  async writeFixedKeys(): Promise<void> {
    const client = this.#client('fixed');
    for (const [i, key] of FIXED_KEYS.entries()) {
      const value = `value ${i}`;
      this.#written.set(key, new Set([value]));
      await client.put(key, value, { timeoutMs: 20_000 });
    }
  }

  start(): void {
    const watch = (name: string, running: Promise<void>): void =>
      void running.catch((error: unknown) => this.#options.failed(`${name}: ${(error as Error).stack}`));
    for (let i = 1; i <= this.#clientCount; i++) watch(`client ${i}`, this.#run(i));
    watch('lister', this.#list());
    watch('counter', this.#count());
    watch(
      'batches',
      this.#counters.run(() => this.#running),
    );
    watch(
      'range deletions',
      this.#rangeDeletions.run(() => this.#running),
    );
    watch(
      'retried batches',
      this.#retriedBatches.run(() => this.#running),
    );
    watch('expiry', this.#expire());
    watch('chaser', this.#raceReads());
    watch('transactions and locks', this.#runChaosWorkloads());
    if (this.#bursts) watch('bursts', this.#burst());
  }

  /** Runs the Redis clients too, until `stop`. */
  startRedis(clients: RedisClients): void {
    this.#open++;
    const onChecked = (): void => {
      this.stats.redisWrites = clients.writes;
      this.#open--;
    };
    clients.run(() => this.#running).then(onChecked, (error: Error) => this.#options.failed(`redis: ${error.stack}`));
  }

  async #runChaosWorkloads(): Promise<void> {
    const workloads = new ChaosWorkloads(this.#options, this.contended[0]!);
    this.#chaosWorkloads = workloads;
    this.#open++;
    await workloads.run(
      (name) => this.#client(name),
      () => this.#running,
    );
    await workloads.finish(
      this.#clientOf(this.#random.fork('final reads'), this.#options.servingEndpoints(), 20_000, true),
    );
    this.#open--;
  }

  /** Stops issuing operations. Those in flight continue. */
  stop(): void {
    this.#running = false;
  }

  close(): void {
    for (const client of this.#clients) client.close();
  }

  #pause(random: SeededRandom, meanMs: number): Promise<void> {
    return new Promise((resolve) => this.#options.scheduler.after(random.between(0, 2 * meanMs), resolve));
  }

  /** Waits between operations. Returns false once stopped, since the final checks need an idle cluster. */
  async #runningAfter(random: SeededRandom, meanMs: number): Promise<boolean> {
    await this.#pause(random, meanMs);
    return this.#running;
  }

  async #run(id: number): Promise<void> {
    const client = this.#client(`client-${id}`);
    const random = this.#random.fork(`ops-${id}`);
    /** Revisions this client has seen, for conditions. */
    const seen = new Map<string, string>();
    for (let n = 1; await this.#runningAfter(random, this.#thinkMs); n++) {
      const key = random.pick(this.contended);
      const idempotencyKey = random.chance(0.3) ? (false as const) : undefined;
      const options = idempotencyKey === undefined ? {} : { idempotencyKey };
      // Long values fill messages, so that entries are replicated one by one.
      const value = `c${id}-${n}${'.'.repeat(random.chance(0.3) ? random.int(50, 800) : 0)}`;
      const roll = random.next();
      if (roll < 0.38) await this.#get(client, id, key, seen);
      else if (roll < 0.43) await this.#staleGet(client, key);
      else if (roll < 0.75) await this.#put(client, id, key, value, options, seen);
      else if (roll < 0.85 && seen.has(key)) {
        await this.#put(client, id, key, value, { ...options, ifMatch: `${seen.get(key)}` }, seen);
      } else if (roll < 0.91) await this.#put(client, id, key, value, { ...options, ifNoneMatch: '*' }, seen);
      else if (roll < 0.93) await this.#reuseIdempotencyKey(client, id, key, value, seen);
      else await this.#delete(client, id, key, options);
    }
  }

  /** Returns the value, or null if the key is missing or the read failed. */
  async #get(client: QuorateClient, id: number, key: string, seen: Map<string, string>): Promise<string | null> {
    let value: string | null = null;
    await this.#recorded(id, { kind: 'get', key }, async () => {
      const found = await client.get(key);
      if (found === null) return { kind: 'missing' };
      value = found.value.toString();
      seen.set(key, found.revision);
      return { kind: 'found', value: found.value.toString(), revision: Number(found.revision), version: found.version };
    });
    return value;
  }

  /** Reads a corrupt value repeatedly, because at first the node may be down or have it cached. */
  readCorrupt(node: string, key: string): void {
    this.#readRepeatedly(node, key).catch((error: unknown) =>
      this.#options.failed(`read of a corrupt value: ${(error as Error).stack}`),
    );
  }

  async #readRepeatedly(node: string, key: string): Promise<void> {
    const client = this.#restrictedClient(node, (endpoint) => hostOf(endpoint) === node);
    if (client === null || !this.#written.has(key)) return;
    for (let n = 0; n < CORRUPT_READS && (await this.#runningAfter(this.#targeted, CORRUPT_READ_INTERVAL_MS)); n++) {
      await this.#staleGet(client, key);
    }
  }

  /** Checks that a stale read returns a value that was written, and respects its staleness bound. */
  async #staleGet(client: QuorateClient, key: string): Promise<void> {
    const { scheduler, lateMs, failed } = this.#options;
    this.#open++;
    const maxMs = this.stats.stale % 2 === 0 ? MAX_STALE_MS : STALE_LIMIT_MS;
    const expected = this.#acknowledged.newestAt(key, scheduler.nowMs - maxMs - lateMs);
    try {
      const bound = maxMs === MAX_STALE_MS ? { maxStalenessMs: maxMs } : {};
      const found = await client.get(key, { consistency: 'stale', ...bound });
      this.stats.stale++;
      if (found !== null && Number(found.revision) < expected)
        failed(`read of ${key} with max staleness ${maxMs} ms returned revision ${found.revision}, not ${expected}`);
      const value = found?.value.toString();
      if (value !== undefined && this.#written.get(key)?.has(value) !== true)
        this.#options.failed(`stale read of ${key} returned ${value}, which was never written`);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
    } finally {
      this.#open--;
    }
  }

  async #put(
    client: QuorateClient,
    id: number,
    key: string,
    value: string,
    options: { idempotencyKey?: false | string; ifMatch?: string; ifNoneMatch?: '*' },
    seen: Map<string, string>,
  ): Promise<Answer | null> {
    const written = this.#written.get(key) ?? new Set();
    this.#written.set(key, written.add(value));
    return this.#recorded(id, { kind: 'put', key, value, condition: conditionOf(options) }, async () => {
      const { revision, version, created } = await client.put(key, value, options);
      if (created !== (version === 1))
        this.#options.failed(`${key} was ${created ? '' : 'not '}created, as version ${version}`);
      seen.set(key, revision);
      this.#newest.set(key, revision);
      this.#acknowledged.record(key, Number(revision), this.#options.scheduler.nowMs);
      return { kind: 'stored', revision: Number(revision), version, created };
    });
  }

  /**
   * Reads continuously at one node during a write. The first read after the acknowledgement must not reuse the
   * ReadIndex of an earlier read (Raft dissertation, section 6.4).
   */
  async #raceReads(): Promise<void> {
    const random = this.#random.fork('chases');
    const writer = this.#client('chaser');
    for (let n = 1; await this.#runningAfter(random, 5_000); n++) {
      const node = hostOf(random.pick(this.#options.endpoints));
      const reader = this.#restrictedClient(node, (endpoint) => hostOf(endpoint) === node);
      if (reader === null) continue;
      const key = random.pick(this.contended);
      let written = false;
      const put = this.#put(writer, RACE_CLIENT_ID, key, `c${RACE_CLIENT_ID}-${n}`, {}, new Map()).then(() => {
        written = true;
      });
      const reads: Promise<unknown>[] = [put];
      for (let i = 1; i <= RACING_READS; i++) {
        // Send the last read right after the acknowledgement.
        if (written || i === RACING_READS) await put;
        reads.push(this.#get(reader, RACE_CLIENT_ID + i, key, new Map()));
        if (written) break;
        await this.#pause(random, 1);
      }
      await Promise.all(reads);
    }
  }

  /** Writes more large values at once than a leader batches, so that several log writes are in flight. */
  async #burst(): Promise<void> {
    const client = this.#client('bursts');
    const random = this.#random.fork('bursts');
    const seen = new Map<string, string>();
    for (let n = 1; await this.#runningAfter(random, 5_000); n++) {
      const writes = Array.from({ length: BURST_WRITES }, async (_, i) => {
        await this.#pause(random, 3);
        await this.#put(client, BURST_CLIENT_ID + i, `burst/${i}`, `${n} ${'b'.repeat(BURST_BYTES)}`, {}, seen);
      });
      await Promise.all(writes);
      await this.#get(client, BURST_CLIENT_ID, `burst/${random.int(0, BURST_WRITES - 1)}`, seen);
    }
  }

  /** Directs a burst of traffic at these slots. Deleted keys are rewritten later. */
  targetSlots(slots: SlotRanges, what: TargetedTraffic): void {
    if (!this.#running) return;
    if (what === 'transactions') return void this.#targetedTransfers(slots);
    if (what === 'list') return this.#targetedList(slots);
    if (what === 'short_lived') return this.#writeShortLived(slots);
    const random = this.#targeted;
    for (const key of this.#someOf(slots)) {
      if (what === 'rewrite' || random.chance(0.3)) {
        void this.#targetedOperation(0, 'put', key);
        void this.#targetedOperation(random.between(1, 100), 'get', key);
      } else {
        void this.#targetedOperation(0, 'delete', key);
        void this.#targetedOperation(random.between(500, 4_000), 'put', key);
      }
    }
  }

  async #targetedTransfers(slots: SlotRanges): Promise<void> {
    this.#open++;
    await this.#chaosWorkloads?.burst(
      slots,
      (name) => this.#client(name),
      () => this.#running,
    );
    this.#open--;
  }

  #someOf(slots: SlotRanges): readonly string[] {
    const keys = this.contended.filter((key) => containsSlot(slots, slotOfKey(Buffer.from(key))));
    return this.#targeted.shuffle(keys).slice(0, TARGETED_KEYS);
  }

  /** Reads the keys (null: some keys in the slots) through this node only. */
  readAt(node: string, slots: SlotRanges, keys: readonly string[] | null): void {
    const client = this.#restrictedClient(node, (endpoint) => hostOf(endpoint) === node);
    if (this.#running && client !== null)
      for (const key of keys ?? this.#someOf(slots)) void this.#targetedOperation(0, 'get', key, client);
  }

  /** Writes some keys in the slots through this node only. Resolves with the keys when the writes succeed or fail. */
  writeAt(node: string, slots: SlotRanges): Promise<readonly string[]> {
    return this.#writeThrough(slots, node, (endpoint) => hostOf(endpoint) === node);
  }

  /** Like `writeAt`, but through any node except these. */
  writeElsewhere(nodes: readonly string[], slots: SlotRanges): Promise<readonly string[]> {
    return this.#writeThrough(slots, `all but ${nodes}`, (endpoint) => !nodes.includes(hostOf(endpoint)));
  }

  async #writeThrough(
    slots: SlotRanges,
    name: string,
    known: (endpoint: string) => boolean,
  ): Promise<readonly string[]> {
    const client = this.#restrictedClient(name, known);
    if (!this.#running || client === null) return [];
    const keys = this.#someOf(slots);
    await Promise.all(keys.map((key) => this.#targetedOperation(0, 'put', key, client)));
    return keys;
  }

  /** Returns a cached client restricted to the matching endpoints, or null if none match. */
  #restrictedClient(name: string, known: (endpoint: string) => boolean): QuorateClient | null {
    const endpoints = this.#options.endpoints.filter(known);
    if (endpoints.length === 0) return null;
    // A client with one endpoint cannot fail over, so it waits longer.
    const timeoutMs = endpoints.length === 1 ? 5_000 : 2_000;
    const client =
      this.#restrictedClients.get(name) ?? this.#clientOf(this.#random.fork(name), endpoints, timeoutMs, false);
    this.#restrictedClients.set(name, client);
    return client;
  }

  #targetedList(slots: SlotRanges): void {
    if (!FIXED_SLOTS.some((slot) => containsSlot(slots, slot))) return;
    const client = this.#targeted.pick(this.#targetedClients);
    void this.#listOnce(client, this.#targeted).catch((error: unknown) =>
      this.#options.failed(`targeted list: ${(error as Error).stack}`),
    );
  }

  /** Writes keys with staggered short TTLs. They are never read. */
  #writeShortLived(slots: SlotRanges): void {
    const client = this.#targeted.pick(this.#targetedClients);
    for (const key of this.#someOf(slots))
      for (let n = 1; n <= SHORT_LIVED_KEYS; n++) {
        const ttlMs = n * this.#targeted.int(10, 100);
        void client.put(`${tagOf(key)}loan/${n}`, '', { ttlMs }).catch((error: unknown) => {
          if (!(error instanceof QuorateError))
            this.#options.failed(`write of a short-lived key: ${(error as Error).stack}`);
        });
      }
  }

  /** Runs one targeted operation under its own history client id. */
  #targetedOperation(
    delayMs: number,
    what: 'delete' | 'put' | 'get',
    key: string,
    client = this.#targeted.pick(this.#targetedClients),
  ): Promise<void> {
    const id = TARGETED_CLIENT_ID + this.#targetedOperations++;
    const run = async (): Promise<void> => {
      if (delayMs > 0) await new Promise<void>((resolve) => this.#options.scheduler.after(delayMs, resolve));
      if (!this.#running) return;
      if (what === 'delete') await this.#delete(client, id, key, {});
      else if (what === 'put') await this.#put(client, id, key, `h${id}`, this.#targetedOptions(key), new Map());
      else await this.#get(client, id, key, new Map());
    };
    return run().catch((error: unknown) => this.#options.failed(`targeted operation: ${(error as Error).stack}`));
  }

  /** Half of the writes have no idempotency key, so they must not be retried blindly. */
  #targetedOptions(key: string): { idempotencyKey?: false; ifMatch?: string } {
    if (!this.#targeted.chance(0.5)) return {};
    const revision = this.#newest.get(key);
    if (revision !== undefined && !this.#targeted.chance(0.4)) return { idempotencyKey: false, ifMatch: revision };
    // `If-Match: *` can become true again, so it does not make a retry safe.
    return this.#targetedOperations % 2 === 0 ? { idempotencyKey: false } : { idempotencyKey: false, ifMatch: '*' };
  }

  /**
   * Reuses an idempotency key. The same write must return the original response, even with a different timeout. A
   * different write must have no effect.
   */
  async #reuseIdempotencyKey(
    client: QuorateClient,
    id: number,
    key: string,
    value: string,
    seen: Map<string, string>,
  ): Promise<void> {
    const idempotencyKey = `reused-by-${value.slice(0, 20)}`;
    const first = await this.#put(client, id, key, value, { idempotencyKey }, seen);
    if (first?.kind !== 'stored') return;
    await this.#repeatWrite(false, async () => {
      const { revision } = await client.put(key, value, { idempotencyKey, timeoutMs: REPEATED_MS });
      if (Number(revision) !== first.revision)
        this.#options.failed(
          `${key} was stored as ${first.revision}, and under the same idempotency key as ${revision}`,
        );
    });
    await this.#repeatWrite(true, async () => {
      await client.put(key, `another ${value}`, { idempotencyKey });
      this.#options.failed(`${key} was written twice under idempotency key ${idempotencyKey}`);
    });
  }

  /** Runs a write that reuses an idempotency key. `conflicts` allows a conflict error. */
  async #repeatWrite(conflicts: boolean, put: () => Promise<void>): Promise<void> {
    this.#open++;
    try {
      await put();
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      const isConflict = conflicts && error.code === 'conflict';
      if (
        !isConflict &&
        !(error instanceof OutcomeUnknown) &&
        !REJECTIONS.has(error.code) &&
        !this.#isInjectedCorruption(error)
      )
        this.#options.failed(`unexpected error on reusing an idempotency key: ${(error as Error).stack}`);
    } finally {
      this.#open--;
    }
  }

  async #delete(client: QuorateClient, id: number, key: string, options: { idempotencyKey?: false }): Promise<void> {
    await this.#recorded(id, { kind: 'delete', key }, async () => {
      const deleted = await client.delete(key, options);
      if (deleted === null) return { kind: 'missing' };
      this.#acknowledged.record(key, Number(deleted.revision), this.#options.scheduler.nowMs);
      return { kind: 'deleted', revision: Number(deleted.revision) };
    });
  }

  /** Runs an operation and records it in the history. Returns null if it failed or its outcome is unknown. */
  async #recorded(
    id: number,
    operation: Omit<Invocation, 'client'>,
    run: () => Promise<Answer>,
  ): Promise<Answer | null> {
    const { history, trace } = this.#options;
    const call = history.invoke({ client: `c${id}`, ...operation });
    const name = `${operation.kind} ${operation.key}`;
    this.#open++;
    try {
      const result = await run();
      this.stats.ok++;
      trace.add(`client ${id}`, `${name}: ${JSON.stringify(result)}`);
      history.ok(call, result);
      return result;
    } catch (error) {
      trace.add(`client ${id}`, `${name}: ${(error as Error).name} ${(error as Error).message}`);
      this.#recordError(error, call);
      return null;
    } finally {
      this.#open--;
    }
  }

  /** Records an error in the history. An error that faults cannot explain is a violation. */
  #recordError(error: unknown, call: number): void {
    const { history } = this.#options;
    if (error instanceof OutcomeUnknown) {
      this.stats.unknown++;
      history.unknown(call, error.message);
    } else if (error instanceof QuorateError && error.code === 'precondition_failed') {
      this.stats.ok++;
      history.ok(call, { kind: 'precondition_failed' });
    } else if (error instanceof QuorateError && REJECTIONS.has(error.code)) {
      this.stats.rejected++;
      history.fail(call, error.code);
    } else if (error instanceof QuorateError && this.#isInjectedCorruption(error)) {
      this.stats.rejected++;
      history.unknown(call, error.message);
    } else {
      this.#options.failed(`unexpected client error: ${(error as Error).stack}`);
      history.unknown(call, 'unexpected');
    }
  }

  #isInjectedCorruption(error: QuorateError): boolean {
    return error.code === 'internal' && /corrupt/.test(error.message) && this.#options.anyCorrupt();
  }

  /** Lists repeatedly. A key that exists throughout must appear exactly once, even across a reshard. */
  async #list(): Promise<void> {
    const client = this.#client('lister');
    const random = this.#random.fork('lists');
    while (await this.#runningAfter(random, 1_500)) {
      await this.#listOnce(client, random);
      await this.#listAfterWrite(client);
      await this.#staleList(client);
    }
  }

  /** Checks that a stale list respects its bound. Missing keys are not checked, since they may have been deleted. */
  async #staleList(client: QuorateClient): Promise<void> {
    const { scheduler, lateMs, failed } = this.#options;
    this.#open++;
    const untilMs = scheduler.nowMs - MAX_STALE_MS - lateMs;
    const expected = new Map(this.contended.map((key) => [key, this.#acknowledged.newestAt(key, untilMs)]));
    try {
      for await (const item of client.list({ consistency: 'stale', maxStalenessMs: MAX_STALE_MS })) {
        const [key, revision] = [item.key.toString(), Number(item.revision)];
        if (revision < (expected.get(key) ?? 0))
          failed(`stale list returned ${key} at revision ${revision}, expected at least ${expected.get(key)}`);
      }
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
    } finally {
      this.#open--;
    }
  }

  /** Checks that a list reflects a write acknowledged before it started. */
  async #listAfterWrite(client: QuorateClient): Promise<void> {
    const key = `news/${this.#listedKey}`;
    const value = `${++this.#listedValue}`;
    this.#open++;
    try {
      await client.put(key, value);
      const listed: string[] = [];
      for await (const item of client.list({ prefix: key })) if (`${item.key}` === key) listed.push(`${item.value}`);
      if (listed.join() !== value) this.#options.failed(`${key} was written as ${value}, and a list shows ${listed}`);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      // The write may still be applied later, so switch to a new key.
      this.#listedKey++;
    } finally {
      this.#open--;
    }
  }

  async #listOnce(client: QuorateClient, random: SeededRandom): Promise<void> {
    this.#open++;
    try {
      const found = new Map<string, number>();
      for await (const item of client.list({ prefix: 'fixed/', pageSize: random.int(3, 100) })) {
        const key = item.key.toString();
        found.set(key, (found.get(key) ?? 0) + 1);
      }
      this.stats.lists++;
      for (const key of FIXED_KEYS) {
        const times = found.get(key) ?? 0;
        if (times !== 1) this.#options.failed(`a list showed ${key} ${times} times`);
      }
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
    } finally {
      this.#open--;
    }
  }

  /** Increments a counter with compare-and-swap. */
  async #count(): Promise<void> {
    const clients = [this.#client('counter-1'), this.#client('counter-2')];
    const random = this.#random.fork('counts');
    const seen = new Map<string, string>();
    while (await this.#runningAfter(random, 1_000)) {
      const client = random.pick(clients);
      const before = Number((await this.#get(client, 100, 'counter', seen)) ?? 0);
      const condition = before === 0 ? { ifNoneMatch: '*' as const } : { ifMatch: `${seen.get('counter')}` };
      await this.#put(client, 100, 'counter', `${before + 1}`, condition, seen);
    }
  }

  /** Overwrites a key without a TTL just as it expires. The pending expiry must not delete the new value. */
  async #rewriteAtExpiry(client: QuorateClient, random: SeededRandom, key: string, dueMs: number): Promise<void> {
    const { scheduler, failed } = this.#options;
    const waitMs = Math.max(0, dueMs - scheduler.nowMs + random.between(-200, 200));
    await new Promise<void>((resolve) => scheduler.after(waitMs, resolve));
    const { revision, version, created } = await client.put(key, 'lasting');
    if (created !== (version === 1)) failed(`${key} was ${created ? '' : 'not '}created, as version ${version}`);
    await this.#pause(random, 1_000);
    const found = await client.get(key);
    if (found?.revision !== revision)
      failed(`${key} was rewritten without a TTL as ${revision}, but is ${found?.revision ?? 'gone'}`);
  }

  /** Checks that an expired key is not listed, even if it is not deleted yet. */
  async #checkNotListed(client: QuorateClient, key: string): Promise<void> {
    for await (const item of client.list({ prefix: key, keysOnly: true }))
      if (item.key.toString() === key) this.#options.failed(`${key} has expired, and a list shows it`);
  }

  /** Checks that conditions treat an expired key as absent, even if it is not deleted yet. */
  async #checkConditionsOnExpired(
    client: QuorateClient,
    random: SeededRandom,
    key: string,
    revision: string,
  ): Promise<void> {
    const renews = random.chance(0.5);
    try {
      await client.put(key, 'again', renews ? { ifMatch: revision } : { ifNoneMatch: '*' });
      if (renews) this.#options.failed(`If-Match succeeded on expired key ${key}`);
    } catch (error) {
      const met = error instanceof QuorateError && error.code === 'precondition_failed';
      if (met && !renews) this.#options.failed(`If-None-Match failed on expired key ${key}`);
      if (!met) throw error;
    }
  }

  /** Checks that keys with a TTL exist until they expire and disappear soon afterwards. */
  async #expire(): Promise<void> {
    const { scheduler, earlyMs, failed } = this.#options;
    const client = this.#client('expiry');
    const random = this.#random.fork('expiries');
    // In some runs the keys are placed in slots that migrate.
    const places = this.#random.fork('places of expiries');
    const inMovingSlots = places.chance(0.35);
    for (let n = 0; await this.#runningAfter(random, 2_500); n++) {
      const key = inMovingSlots ? `${tagOf(places.pick(this.contended))}ttl/${n}` : `ttl/${n}`;
      const ttlMs = random.int(500, 6_000);
      this.#open++;
      try {
        const putMs = scheduler.nowMs;
        const { revision } = await client.put(key, 'short-lived', { ttlMs });
        const storedMs = scheduler.nowMs;
        if (random.chance(0.4)) {
          await this.#rewriteAtExpiry(client, random, key, putMs + ttlMs);
          continue;
        }
        // Fast polling catches the window in which the key has expired but is not deleted yet.
        const eager = random.chance(0.4);
        // A write to the same slot advances the shard's clock before the expiry scan runs.
        const sibling = inMovingSlots ? `${key}/late` : `{${key}}/late`;
        for (;;) {
          await this.#pause(random, eager && scheduler.nowMs > putMs + ttlMs - EAGER_MS ? 2 : 250);
          if (eager && scheduler.nowMs > putMs + ttlMs) await client.put(sibling, '');
          const readMs = scheduler.nowMs;
          const found = await client.get(key);
          if (found === null) {
            if (scheduler.nowMs - putMs < ttlMs - earlyMs())
              failed(`${key} with a TTL of ${ttlMs} ms expired after ${scheduler.nowMs - putMs} ms`);
            this.stats.expired++;
            if (eager) {
              await this.#checkConditionsOnExpired(client, random, key, revision);
              break;
            }
            await this.#checkNotListed(client, key);
            await this.#pause(random, 300);
            if ((await client.get(key)) !== null) failed(`expired key ${key} reappeared`);
            break;
          }
          if (found.revision !== revision) failed(`${key} has revision ${found.revision}, it was put as ${revision}`);
          if (readMs - storedMs > ttlMs + EXPIRY_GRACE_MS)
            failed(`${key} with a TTL of ${ttlMs} ms still exists after ${readMs - storedMs} ms`);
        }
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
      } finally {
        this.#open--;
      }
    }
  }
}
