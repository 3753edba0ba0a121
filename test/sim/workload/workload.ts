/**
 * Simulated clients: the production client, each with operations of its own drawn from the seed. What they did and saw
 * goes into the history; whether that is linearizable is the checker's business.
 */
import { OutcomeUnknown, type QuorateClient, QuorateError } from '../../../src/kv/client/index.js';
import { containsSlot, type SlotRanges, slotOfKey } from '../../../src/shardctrl/index.js';
import type { Answer, Condition, HistoryRecorder, Invocation } from '../../checker/history.js';
import type { SimScheduler } from '../../support/clock.js';
import type { SimRandom } from '../../support/random.js';
import type { SimHttp } from '../../support/sim-http.js';
import type { Trace } from '../common/trace.js';
import type { Haste } from '../faults/migration/triggered-faults.js';
import { Acknowledged } from './acknowledged-revisions.js';

export interface WorkloadOptions {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly endpoints: readonly string[];
  readonly random: SimRandom;
  readonly history: HistoryRecorder;
  readonly trace: Trace;
  /** How much earlier than by true time a key may expire: clocks jump, or run fast, in some runs. */
  readonly earlyMs: () => number;
  /** By how much a stale read may miss its bound: by what a leader does not know yet, and clocks that run apart. */
  readonly lateMs: number;
  /** Bits have flipped on a disk: then a read may be answered with the checksum's error (F38). */
  readonly rotten: () => boolean;
  readonly failed: (what: string) => void;
}

export interface WorkloadStats {
  ok: number;
  refused: number;
  unknown: number;
  lists: number;
  stale: number;
  expired: number;
}

/** Keys that are written before the faults begin and never again: every list must show each of them once. */
export const FIXED_KEYS: readonly string[] = Array.from({ length: 60 }, (_, i) => `fixed/${i}`);
const FIXED_SLOTS: readonly number[] = FIXED_KEYS.map((key) => slotOfKey(Buffer.from(key)));

const BURST_WRITES = 12;
const BURST_BYTES = 40_000;
/** Each write of a burst is a client's of its own in the history: they overlap. */
const BURSTS = 200;
/** So is each read of a chase. */
const CHASES = 300;
const CHASING_READS = 12;
/** So are those of clients in haste. */
const HASTY = 1_000;
const HASTY_CLIENTS = 4;
/** That clients turn to in one go. */
const HASTY_KEYS = 3;
/** With a time to live of some milliseconds to some hundreds. */
const LOANS = 8;

/** What every other stale read allows, and what the product allows of itself. */
const STALE_MAX_MS = 1_000;
const STALE_LIMIT_MS = 10_000;

/** Another timeout than any client's own. */
const REPEATED_MS = 1_500;

const ROTTEN_READS = 10;
const ROTTEN_PACE_MS = 700;

/** Before a key's time is over. */
const EAGER_MS = 300;
/** How much later than its time a key must be gone, also when leaders fell. */
const FORGOTTEN_MS = 30_000;

/** Certainly not applied: a client may be told so when a majority is away for longer than its patience. */
const REFUSALS: ReadonlySet<string> = new Set(['no_leader', 'slot_moving', 'unavailable', 'overloaded']);

function conditionOf(options: { readonly ifMatch?: string; readonly ifNoneMatch?: '*' }): Condition {
  if (options.ifMatch === '*') return { kind: 'exists' };
  if (options.ifMatch !== undefined) return { kind: 'revision', revision: Number(options.ifMatch) };
  return options.ifNoneMatch === undefined ? { kind: 'none' } : { kind: 'absent' };
}

/** Names that begin with it are in the slot of this key. */
const tagOf = (key: string): string => /^\{.*?\}/.exec(key)?.[0] ?? `{${key}}`;

const hostOf = (endpoint: string): string => new URL(endpoint).hostname;

export class Workload {
  #newsKey = 0;
  #news = 0;
  readonly stats: WorkloadStats = { ok: 0, refused: 0, unknown: 0, lists: 0, stale: 0, expired: 0 };
  readonly #options: WorkloadOptions;
  readonly #random: SimRandom;
  readonly #clients: QuorateClient[] = [];
  /** Keys that clients contend for. */
  readonly contended: readonly string[];
  readonly #clientCount: number;
  readonly #thinkMs: number;
  /** By key, what was ever to be written: what a stale read may show. */
  readonly #written = new Map<string, Set<string>>();
  readonly #acknowledged = new Acknowledged();
  readonly #bursts: boolean;
  readonly #hasty: SimRandom;
  /** By key: the revision that a write was told last. */
  readonly #newest = new Map<string, string>();
  readonly #hastyClients: readonly QuorateClient[];
  readonly #knowers = new Map<string, QuorateClient>();
  #hastyOperations = 0;
  #running = true;
  #open = 0;

  constructor(options: WorkloadOptions) {
    this.#options = options;
    this.#random = options.random.fork('workload');
    const random = this.#random;
    // Some share a slot, by their hash tag.
    this.contended = Array.from({ length: random.int(2, 10) }, (_, i) => (random.chance(0.4) ? `{t}k${i}` : `k${i}`));
    this.#clientCount = random.int(3, 8);
    // Operations a second of all clients together. Busier is not better: a seed costs CPU by the operation.
    this.#thinkMs = (1_000 * this.#clientCount) / random.between(5, 22);
    this.#bursts = random.chance(0.15);
    this.#hasty = random.fork('haste');
    this.#hastyClients = Array.from({ length: HASTY_CLIENTS }, (_, i) => this.#client(`hasty-${i}`));
  }

  /** Operations under way. */
  get open(): number {
    return this.#open;
  }

  #client(name: string): QuorateClient {
    const { endpoints } = this.#options;
    const random = this.#random.fork(name);
    // Some stay with one node for life, as behind a load balancer: also with one whose leader has been deposed.
    const sticky = random.chance(0.5);
    return this.#clientOf(
      random,
      sticky ? [random.pick(endpoints)] : random.shuffle(endpoints),
      random.pick([2_000, 5_000, 10_000]),
      !sticky && random.chance(0.5),
    );
  }

  #clientOf(random: SimRandom, endpoints: readonly string[], timeoutMs: number, direct: boolean): QuorateClient {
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
    watch('expiry', this.#expire());
    watch('chaser', this.#chase());
    if (this.#bursts) watch('bursts', this.#burst());
  }

  /** No new operations; those under way go on. */
  stop(): void {
    this.#running = false;
  }

  close(): void {
    for (const client of this.#clients) client.close();
  }

  #pause(random: SimRandom, meanMs: number): Promise<void> {
    return new Promise((resolve) => this.#options.scheduler.after(random.between(0, 2 * meanMs), resolve));
  }

  /** A pause between operations. Who is stopped meanwhile begins none: what is checked at rest, and the epilogues, count on calm. */
  async #goesOnAfter(random: SimRandom, meanMs: number): Promise<boolean> {
    await this.#pause(random, meanMs);
    return this.#running;
  }

  async #run(id: number): Promise<void> {
    const client = this.#client(`client-${id}`);
    const random = this.#random.fork(`ops-${id}`);
    /** Revisions this client has seen, for conditions. */
    const seen = new Map<string, string>();
    for (let n = 1; await this.#goesOnAfter(random, this.#thinkMs); n++) {
      const key = random.pick(this.contended);
      const idempotencyKey = random.chance(0.3) ? (false as const) : undefined;
      const options = idempotencyKey === undefined ? {} : { idempotencyKey };
      // Long ones fill messages, so that entries travel one by one.
      const value = `c${id}-${n}${'.'.repeat(random.chance(0.3) ? random.int(50, 800) : 0)}`;
      const dice = random.next();
      if (dice < 0.38) await this.#get(client, id, key, seen);
      else if (dice < 0.43) await this.#staleGet(client, key);
      else if (dice < 0.75) await this.#put(client, id, key, value, options, seen);
      else if (dice < 0.85 && seen.has(key)) {
        await this.#put(client, id, key, value, { ...options, ifMatch: `${seen.get(key)}` }, seen);
      } else if (dice < 0.91) await this.#put(client, id, key, value, { ...options, ifNoneMatch: '*' }, seen);
      else if (dice < 0.93) await this.#reuse(client, id, key, value, seen);
      else await this.#delete(client, id, key, options);
    }
  }

  /** What was found, or null. */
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

  /** Now and then for some seconds, at a node that has rot in its value: it may be down at first, or have it in memory still. */
  readRotten(node: string, key: string): void {
    this.#readNowAndThen(node, key).catch((error: unknown) =>
      this.#options.failed(`a read of a rotten value: ${(error as Error).stack}`),
    );
  }

  async #readNowAndThen(node: string, key: string): Promise<void> {
    const client = this.#knowing(node, (endpoint) => hostOf(endpoint) === node);
    if (client === null || !this.#written.has(key)) return;
    for (let n = 0; n < ROTTEN_READS && (await this.#goesOnAfter(this.#hasty, ROTTEN_PACE_MS)); n++) {
      await this.#staleGet(client, key);
    }
  }

  /** A value that somebody wrote, never one of nobody; and none that was overwritten longer ago than the read allows. */
  async #staleGet(client: QuorateClient, key: string): Promise<void> {
    const { scheduler, lateMs, failed } = this.#options;
    this.#open++;
    // Every other one: what has been drawn from the seed stays what it was.
    const maxMs = this.stats.stale % 2 === 0 ? STALE_MAX_MS : STALE_LIMIT_MS;
    const due = this.#acknowledged.by(key, scheduler.nowMs - maxMs - lateMs);
    try {
      const bound = maxMs === STALE_MAX_MS ? { maxStalenessMs: maxMs } : {};
      const found = await client.get(key, { consistency: 'stale', ...bound });
      this.stats.stale++;
      if (found !== null && Number(found.revision) < due)
        failed(`a read of ${key}, at most ${maxMs} ms old, showed revision ${found.revision}: ${due} was acknowledged`);
      const value = found?.value.toString();
      if (value !== undefined && this.#written.get(key)?.has(value) !== true)
        this.#options.failed(`a stale read of ${key} showed ${value}, which nobody wrote`);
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
      this.#acknowledged.note(key, Number(revision), this.#options.scheduler.nowMs);
      return { kind: 'stored', revision: Number(revision), version, created };
    });
  }

  /**
   * One node is read without a pause while a key is written elsewhere: the first read after the answer must not make do with what that
   * node has asked for an earlier one (section 6.4 of Ongaro's dissertation).
   */
  async #chase(): Promise<void> {
    const random = this.#random.fork('chases');
    const writer = this.#client('chaser');
    for (let n = 1; await this.#goesOnAfter(random, 5_000); n++) {
      const node = hostOf(random.pick(this.#options.endpoints));
      const reader = this.#knowing(node, (endpoint) => hostOf(endpoint) === node);
      if (reader === null) continue;
      const key = random.pick(this.contended);
      let written = false;
      const put = this.#put(writer, CHASES, key, `c${CHASES}-${n}`, {}, new Map()).then(() => {
        written = true;
      });
      const reads: Promise<unknown>[] = [put];
      for (let i = 1; i <= CHASING_READS; i++) {
        // The last one right after the answer.
        if (written || i === CHASING_READS) await put;
        reads.push(this.#get(reader, CHASES + i, key, new Map()));
        if (written) break;
        await this.#pause(random, 1);
      }
      await Promise.all(reads);
    }
  }

  /** Many long values at once: more than a leader holds back while its log is busy, so that several writes of it are out. */
  async #burst(): Promise<void> {
    const client = this.#client('bursts');
    const random = this.#random.fork('bursts');
    const seen = new Map<string, string>();
    for (let n = 1; await this.#goesOnAfter(random, 5_000); n++) {
      const writes = Array.from({ length: BURST_WRITES }, async (_, i) => {
        await this.#pause(random, 3);
        await this.#put(client, BURSTS + i, `burst/${i}`, `${n} ${'b'.repeat(BURST_BYTES)}`, {}, seen);
      });
      await Promise.all(writes);
      await this.#get(client, BURSTS, `burst/${random.int(0, BURST_WRITES - 1)}`, seen);
    }
  }

  /** Clients turn to keys of these slots: what moves changes while it moves. What was removed comes back later. */
  hurry(slots: SlotRanges, what: Haste): void {
    if (!this.#running) return;
    if (what === 'list') return this.#listInHaste(slots);
    if (what === 'lend') return this.#lend(slots);
    const random = this.#hasty;
    for (const key of this.#someOf(slots)) {
      if (what === 'renew' || random.chance(0.3)) {
        void this.#inHaste(0, 'put', key);
        void this.#inHaste(random.between(1, 100), 'get', key);
      } else {
        void this.#inHaste(0, 'delete', key);
        void this.#inHaste(random.between(500, 4_000), 'put', key);
      }
    }
  }

  #someOf(slots: SlotRanges): readonly string[] {
    const keys = this.contended.filter((key) => containsSlot(slots, slotOfKey(Buffer.from(key))));
    return this.#hasty.shuffle(keys).slice(0, HASTY_KEYS);
  }

  /** Clients who know no other node read these keys there; null: some of these slots. */
  readAt(node: string, slots: SlotRanges, keys: readonly string[] | null): void {
    const client = this.#knowing(node, (endpoint) => hostOf(endpoint) === node);
    if (this.#running && client !== null)
      for (const key of keys ?? this.#someOf(slots)) void this.#inHaste(0, 'get', key, client);
  }

  /** Clients who know no other node write some keys of these slots there. Resolves with them when that is over, one way or the other. */
  renewAt(node: string, slots: SlotRanges): Promise<readonly string[]> {
    return this.#renew(slots, node, (endpoint) => hostOf(endpoint) === node);
  }

  /** The same by clients who do not know these nodes. */
  renewElsewhere(nodes: readonly string[], slots: SlotRanges): Promise<readonly string[]> {
    return this.#renew(slots, `all but ${nodes}`, (endpoint) => !nodes.includes(hostOf(endpoint)));
  }

  async #renew(slots: SlotRanges, name: string, known: (endpoint: string) => boolean): Promise<readonly string[]> {
    const client = this.#knowing(name, known);
    if (!this.#running || client === null) return [];
    const keys = this.#someOf(slots);
    await Promise.all(keys.map((key) => this.#inHaste(0, 'put', key, client)));
    return keys;
  }

  /** null: nobody could know any of those nodes. */
  #knowing(name: string, known: (endpoint: string) => boolean): QuorateClient | null {
    const endpoints = this.#options.endpoints.filter(known);
    if (endpoints.length === 0) return null;
    // Who knows one node only has nobody else to ask, and waits.
    const timeoutMs = endpoints.length === 1 ? 5_000 : 2_000;
    const client = this.#knowers.get(name) ?? this.#clientOf(this.#random.fork(name), endpoints, timeoutMs, false);
    this.#knowers.set(name, client);
    return client;
  }

  #listInHaste(slots: SlotRanges): void {
    if (!FIXED_SLOTS.some((slot) => containsSlot(slots, slot))) return;
    const client = this.#hasty.pick(this.#hastyClients);
    void this.#listOnce(client, this.#hasty).catch((error: unknown) =>
      this.#options.failed(`a list in haste: ${(error as Error).stack}`),
    );
  }

  /** Keys that expire one after the other from now on. Nobody asks for them. */
  #lend(slots: SlotRanges): void {
    const client = this.#hasty.pick(this.#hastyClients);
    for (const key of this.#someOf(slots))
      for (let n = 1; n <= LOANS; n++) {
        const ttl = n * this.#hasty.int(10, 100);
        void client.put(`${tagOf(key)}loan/${n}`, '', { ttl }).catch((error: unknown) => {
          if (!(error instanceof QuorateError)) this.#options.failed(`a loan: ${(error as Error).stack}`);
        });
      }
  }

  /** A client of its own in the history: such operations overlap. */
  #inHaste(
    delayMs: number,
    what: 'delete' | 'put' | 'get',
    key: string,
    client = this.#hasty.pick(this.#hastyClients),
  ): Promise<void> {
    const id = HASTY + this.#hastyOperations++;
    const run = async (): Promise<void> => {
      if (delayMs > 0) await new Promise<void>((resolve) => this.#options.scheduler.after(delayMs, resolve));
      if (!this.#running) return;
      if (what === 'delete') await this.#delete(client, id, key, {});
      else if (what === 'put') await this.#put(client, id, key, `h${id}`, this.#hastyOptions(key), new Map());
      else await this.#get(client, id, key, new Map());
    };
    return run().catch((error: unknown) => this.#options.failed(`a client in haste: ${(error as Error).stack}`));
  }

  /** Some without an idempotency key: nobody may send those again once they may have been carried out. */
  #hastyOptions(key: string): { idempotencyKey?: false; ifMatch?: string } {
    if (!this.#hasty.chance(0.5)) return {};
    const revision = this.#newest.get(key);
    if (revision !== undefined && !this.#hasty.chance(0.4)) return { idempotencyKey: false, ifMatch: revision };
    // That a key is there may come true again: such a condition guards against no second effect.
    return this.#hastyOperations % 2 === 0 ? { idempotencyKey: false } : { idempotencyKey: false, ifMatch: '*' };
  }

  /**
   * An idempotency key that has done its work: the same write, with what a client has left of its patience, gets the first answer again; another
   * one must have no effect (F50).
   */
  async #reuse(
    client: QuorateClient,
    id: number,
    key: string,
    value: string,
    seen: Map<string, string>,
  ): Promise<void> {
    const idempotencyKey = `reused-by-${value.slice(0, 20)}`;
    const first = await this.#put(client, id, key, value, { idempotencyKey }, seen);
    if (first?.kind !== 'stored') return;
    await this.#again(false, async () => {
      const { revision } = await client.put(key, value, { idempotencyKey, timeoutMs: REPEATED_MS });
      if (Number(revision) !== first.revision)
        this.#options.failed(
          `${key} was stored as ${first.revision}, and under the same idempotency key as ${revision}`,
        );
    });
    await this.#again(true, async () => {
      await client.put(key, `another ${value}`, { idempotencyKey });
      this.#options.failed(`${key} was written twice under idempotency key ${idempotencyKey}`);
    });
  }

  /** `conflicts`: the key is another write's. */
  async #again(conflicts: boolean, put: () => Promise<void>): Promise<void> {
    this.#open++;
    try {
      await put();
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      const isConflict = conflicts && error.code === 'conflict';
      if (!isConflict && !(error instanceof OutcomeUnknown) && !REFUSALS.has(error.code) && !this.#isRot(error))
        this.#options.failed(`a client that used an idempotency key again was told: ${(error as Error).stack}`);
    } finally {
      this.#open--;
    }
  }

  async #delete(client: QuorateClient, id: number, key: string, options: { idempotencyKey?: false }): Promise<void> {
    await this.#recorded(id, { kind: 'delete', key }, async () => {
      const deleted = await client.delete(key, options);
      if (deleted === null) return { kind: 'missing' };
      this.#acknowledged.note(key, Number(deleted.revision), this.#options.scheduler.nowMs);
      return { kind: 'deleted', revision: Number(deleted.revision) };
    });
  }

  /** null: the answer is not known, or it was refused. */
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
      const answer = await run();
      this.stats.ok++;
      trace.add(`client ${id}`, `${name}: ${JSON.stringify(answer)}`);
      history.ok(call, answer);
      return answer;
    } catch (error) {
      trace.add(`client ${id}`, `${name}: ${(error as Error).name} ${(error as Error).message}`);
      this.#judge(error, call);
      return null;
    } finally {
      this.#open--;
    }
  }

  /** What a client may be told when things go wrong; anything else is a fault of the store. */
  #judge(error: unknown, call: number): void {
    const { history } = this.#options;
    if (error instanceof OutcomeUnknown) {
      this.stats.unknown++;
      history.unknown(call, error.message);
    } else if (error instanceof QuorateError && error.code === 'precondition_failed') {
      this.stats.ok++;
      history.ok(call, { kind: 'precondition_failed' });
    } else if (error instanceof QuorateError && REFUSALS.has(error.code)) {
      this.stats.refused++;
      history.fail(call, error.code);
    } else if (error instanceof QuorateError && this.#isRot(error)) {
      this.stats.refused++;
      history.unknown(call, error.message);
    } else {
      this.#options.failed(`a client was told: ${(error as Error).stack}`);
      history.unknown(call, 'unexpected');
    }
  }

  #isRot(error: QuorateError): boolean {
    return error.code === 'internal' && /corrupt/.test(error.message) && this.#options.rotten();
  }

  /** A key that is there throughout appears exactly once, also across a reshard (F65). */
  async #list(): Promise<void> {
    const client = this.#client('lister');
    const random = this.#random.fork('lists');
    while (await this.#goesOnAfter(random, 1_500)) {
      await this.#listOnce(client, random);
      await this.#listNews(client);
      await this.#staleList(client);
    }
  }

  /** No older than it may be, whoever answers: that a key is missing may be right, it may have been removed. */
  async #staleList(client: QuorateClient): Promise<void> {
    const { scheduler, lateMs, failed } = this.#options;
    this.#open++;
    const untilMs = scheduler.nowMs - STALE_MAX_MS - lateMs;
    const due = new Map(this.contended.map((key) => [key, this.#acknowledged.by(key, untilMs)]));
    try {
      for await (const item of client.list({ consistency: 'stale', maxStalenessMs: STALE_MAX_MS })) {
        const [key, revision] = [item.key.toString(), Number(item.revision)];
        if (revision < (due.get(key) ?? 0))
          failed(
            `a list, at most ${STALE_MAX_MS} ms old, showed ${key} with revision ${revision}: ${due.get(key)} was acknowledged`,
          );
      }
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
    } finally {
      this.#open--;
    }
  }

  /** Whoever answers a list shows what was acknowledged before it began. */
  async #listNews(client: QuorateClient): Promise<void> {
    const key = `news/${this.#newsKey}`;
    const value = `${++this.#news}`;
    this.#open++;
    try {
      await client.put(key, value);
      const listed: string[] = [];
      for await (const item of client.list({ prefix: key })) if (`${item.key}` === key) listed.push(`${item.value}`);
      if (listed.join() !== value) this.#options.failed(`${key} was written as ${value}, and a list shows ${listed}`);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      // It may still be written one day.
      this.#newsKey++;
    } finally {
      this.#open--;
    }
  }

  async #listOnce(client: QuorateClient, random: SimRandom): Promise<void> {
    this.#open++;
    try {
      const found = new Map<string, number>();
      for await (const item of client.list({ prefix: 'fixed/', limit: random.int(3, 100) })) {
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

  /** A counter that is raised by reading it and writing back, if it is still the same. */
  async #count(): Promise<void> {
    const clients = [this.#client('counter-1'), this.#client('counter-2')];
    const random = this.#random.fork('counts');
    const seen = new Map<string, string>();
    while (await this.#goesOnAfter(random, 1_000)) {
      const client = random.pick(clients);
      const before = Number((await this.#get(client, 100, 'counter', seen)) ?? 0);
      const condition = before === 0 ? { ifNoneMatch: '*' as const } : { ifMatch: `${seen.get('counter')}` };
      await this.#put(client, 100, 'counter', `${before + 1}`, condition, seen);
    }
  }

  /** Written again, without an end, just when its time comes: what was to expire is not what is there now. */
  async #outlive(client: QuorateClient, random: SimRandom, key: string, dueMs: number): Promise<void> {
    const { scheduler, failed } = this.#options;
    const waitMs = Math.max(0, dueMs - scheduler.nowMs + random.between(-200, 200));
    await new Promise<void>((resolve) => scheduler.after(waitMs, resolve));
    const { revision, version, created } = await client.put(key, 'lasting');
    if (created !== (version === 1)) failed(`${key} was ${created ? '' : 'not '}created, as version ${version}`);
    await this.#pause(random, 1_000);
    const found = await client.get(key);
    if (found?.revision !== revision)
      failed(`${key} was written again for good as ${revision}, and is ${found?.revision ?? 'gone'}`);
  }

  /** What reads do not find any more lists do not show either, removed or not (F64). */
  async #notListed(client: QuorateClient, key: string): Promise<void> {
    for await (const item of client.list({ prefix: key, keysOnly: true }))
      if (item.key.toString() === key) this.#options.failed(`${key} has expired, and a list shows it`);
  }

  /** What has expired is not there for conditions either, removed or not (F64). */
  async #conditionsOnGone(client: QuorateClient, random: SimRandom, key: string, revision: string): Promise<void> {
    const renews = random.chance(0.5);
    try {
      await client.put(key, 'again', renews ? { ifMatch: revision } : { ifNoneMatch: '*' });
      if (renews) this.#options.failed(`${key} had expired, and was renewed by who knew its revision`);
    } catch (error) {
      const met = error instanceof QuorateError && error.code === 'precondition_failed';
      if (met && !renews) this.#options.failed(`${key} had expired, and was in the way of who wanted to create it`);
      if (!met) throw error;
    }
  }

  /** Keys with a time to live: there until then, gone soon after. */
  async #expire(): Promise<void> {
    const { scheduler, earlyMs, failed } = this.#options;
    const client = this.#client('expiry');
    const random = this.#random.fork('expiries');
    // In some runs their time comes in slots that are on the move.
    const places = this.#random.fork('places of expiries');
    const restless = places.chance(0.35);
    for (let n = 0; await this.#goesOnAfter(random, 2_500); n++) {
      const key = restless ? `${tagOf(places.pick(this.contended))}ttl/${n}` : `ttl/${n}`;
      const ttlMs = random.int(500, 6_000);
      this.#open++;
      try {
        const putMs = scheduler.nowMs;
        const { revision } = await client.put(key, 'short-lived', { ttl: ttlMs });
        const storedMs = scheduler.nowMs;
        if (random.chance(0.4)) {
          await this.#outlive(client, random, key, putMs + ttlMs);
          continue;
        }
        // Some look all the time as it comes to the end: then the record is still there, and counts for nothing.
        const eager = random.chance(0.4);
        // What else is written there tells the shard how late it is, before anybody has had the time to remove the record.
        const beside = restless ? `${key}/late` : `{${key}}/late`;
        for (;;) {
          await this.#pause(random, eager && scheduler.nowMs > putMs + ttlMs - EAGER_MS ? 2 : 250);
          if (eager && scheduler.nowMs > putMs + ttlMs) await client.put(beside, '');
          const askedMs = scheduler.nowMs;
          const found = await client.get(key);
          if (found === null) {
            if (scheduler.nowMs - putMs < ttlMs - earlyMs())
              failed(`${key} was to live for ${ttlMs} ms, but was gone ${scheduler.nowMs - putMs} ms after its put`);
            this.stats.expired++;
            if (eager) {
              await this.#conditionsOnGone(client, random, key, revision);
              break;
            }
            await this.#notListed(client, key);
            await this.#pause(random, 300);
            if ((await client.get(key)) !== null) failed(`${key} was gone, and is there again`);
            break;
          }
          if (found.revision !== revision) failed(`${key} has revision ${found.revision}, it was put as ${revision}`);
          if (askedMs - storedMs > ttlMs + FORGOTTEN_MS)
            failed(`${key} was to live for ${ttlMs} ms, but is there ${askedMs - storedMs} ms after its put`);
        }
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
      } finally {
        this.#open--;
      }
    }
  }
}
