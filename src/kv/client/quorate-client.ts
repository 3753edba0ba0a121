/** The public client. Adds updates, transactions, logs, watches, leases and locks to the methods for keys and administration. */
import {
  BYTES,
  CALL_OPTIONS,
  checkedKey,
  checkedLeaseId,
  checkNoOptions,
  checkOptions,
  checkType,
  FUNCTION,
  type KeyInput,
  type LeaseInput,
  TTL_OPTIONS,
  type ValueInput,
} from './arguments.ts';
import { type ClientContext, createContext } from './context.ts';
import { Election } from './coordination/election.ts';
import { checkedTtlMs, keepLease, type Lease, type LeaseOptions } from './coordination/lease.ts';
import { LeaseCalls, type LeaseGrant, type LeaseInfo, type LockInfo } from './coordination/lease-calls.ts';
import type { Lock } from './coordination/lock.ts';
import { LockLeases } from './coordination/lock-leases.ts';
import { type LockOptions, LockRequest, TRY_LOCK_OPTIONS } from './coordination/lock-request.ts';
import { SNAPSHOTS_OPTIONS, type Snapshot, Snapshots, type SnapshotsOptions } from './coordination/snapshots.ts';
import { sendTxn, Transaction, type TxnJson, type TxnResultJson } from './coordination/transaction.ts';
import { WATCH_OPTIONS, Watch, type WatchOptions } from './coordination/watch.ts';
import type { WatchEvent } from './coordination/watch-events.ts';
import { asJson, decodeItem, decodeJson, encodeJson } from './keys/json.ts';
import { KeyClient } from './keys/key-client.ts';
import { UPDATE_OPTIONS, type Updater, update } from './keys/update.ts';
import { Log } from './logs/log.ts';
import type { TransactScope } from './transact/scope.ts';
import { transact } from './transact/transact.ts';
import type {
  CallOptions,
  GetResult,
  IdempotentOptions,
  ParseOptions,
  QuorateClientOptions,
  UpdateOptions,
  UpdateResult,
} from './types.ts';

const LEASE_OPTIONS = { ...TTL_OPTIONS, ...CALL_OPTIONS, near: BYTES };

/**
 * A client for a Quorate cluster. Routes requests to shard leaders and retries them when that is safe.
 * Any call can throw `QuorateError`, and any call that changes something can throw `OutcomeUnknown`.
 */
export class QuorateClient extends KeyClient {
  readonly #context: ClientContext;
  readonly #leases: LeaseCalls;
  readonly #lockLeases: LockLeases;

  /**
   * Creates a client. Connections are opened on first use.
   * @param options endpoints and defaults for all calls
   * @throws RangeError if `endpoints` is empty or contains an invalid URL
   * @example const client = new QuorateClient({ endpoints: ['http://127.0.0.1:7001'] });
   */
  constructor(options: QuorateClientOptions) {
    const context = createContext(options);
    super(context);
    this.#context = context;
    this.#leases = new LeaseCalls(context);
    this.#lockLeases = new LockLeases(context);
  }

  /**
   * Atomically replaces a value with a function of it. Keeps the key's expiry and content type by default.
   * @param updater runs again if another writer changes the key first; throw from it to write nothing
   * @throws QuorateError `precondition_failed` if conflicts continue until the timeout
   * @throws OutcomeUnknown if the value may have been written; its `resolve()` finds out
   * @example await client.update('log', (text) => `${text ?? ''}started\n`);
   */
  async update(
    key: KeyInput,
    updater: Updater<Buffer, ValueInput>,
    options: UpdateOptions = {},
  ): Promise<UpdateResult<Buffer>> {
    checkType('updater', updater, FUNCTION);
    checkOptions(options, UPDATE_OPTIONS);
    return update(this.#context, this, key, updater, options);
  }

  /**
   * Like `update()`, for a JSON value.
   * @example const { value } = await client.updateJson<string[]>('tags', (tags = []) => [...tags, 'new']);
   */
  async updateJson<T>(
    key: KeyInput,
    updater: Updater<T>,
    options: UpdateOptions & ParseOptions<T> = {},
  ): Promise<UpdateResult<T>> {
    checkType('updater', updater, FUNCTION);
    checkOptions(options, { parse: FUNCTION, ...UPDATE_OPTIONS });
    const { parse, ...updateOptions } = options;
    let value!: T;
    const updateBytes = async (current: Buffer | undefined) => {
      value = await updater(current && decodeJson(key, current, parse));
      return encodeJson(value);
    };
    const stored = await this.update(key, updateBytes, asJson(updateOptions));
    return { ...stored, value };
  }

  /**
   * Runs `work` as a strictly serializable transaction over up to 1,000 keys, and returns its result. If a key or range
   * that it read through `tx` has changed by the commit, nothing is written and `work` runs again, so it should have no
   * other effects. Reads through the client, such as `client.count()`, are not checked: use `tx.count()`.
   * If `work` only reads and meets conflicts, it reads a snapshot instead.
   * Conflicting calls of this client take turns. The wait counts towards the timeout only if you have set `timeoutMs`.
   * @param work may see keys as of different times, but its result or error counts only if they were consistent
   * @throws QuorateError `precondition_failed` if conflicts continue until the timeout
   * @throws OutcomeUnknown if the writes may have been applied, as a whole; its `resolve()` finds out
   * @example await client.transact(async (tx) => { if (!(await tx.get('owner'))) tx.put('owner', 'ada'); });
   */
  async transact<T>(work: (tx: TransactScope) => T | Promise<T>, options: CallOptions = {}): Promise<T> {
    checkType('work', work, FUNCTION);
    checkOptions(options, CALL_OPTIONS);
    return transact(this.#context, this, work, options);
  }

  /**
   * Starts building a transaction. Nothing is sent until `commit()`.
   * @example const { succeeded } = await client.txn().ifRevision('a', revision).incr('a', -5).incr('b', 5).commit();
   */
  txn(...none: []): Transaction {
    if (none.length > 0) throw new TypeError('txn() takes no arguments; use rawTxn() to send a JSON document');
    return new Transaction(this.#context);
  }

  /**
   * Commits a transaction given as the body of `POST /v1/txn`, and returns the response body.
   * @example await client.rawTxn({ success: [{ op: 'put', key: 'a', value: '1' }] });
   */
  rawTxn(txn: TxnJson, options: IdempotentOptions = {}): Promise<TxnResultJson> {
    return sendTxn(this.#context, txn, options);
  }

  /**
   * Reads up to 1,000 keys at one instant, in a read-only transaction. A missing key gives null.
   * @example const [from, to] = await client.snapshot(['accounts/ada', 'accounts/bob']);
   */
  async snapshot<const Keys extends readonly KeyInput[]>(
    keys: Keys,
    options: CallOptions = {},
  ): Promise<{ -readonly [Index in keyof Keys]: GetResult | null }> {
    checkType('keys', keys, ['Array']);
    const txn = this.txn();
    for (const key of keys) txn.get(key);
    return (await txn.commit(options)).results as never;
  }

  /**
   * Returns the log with this name. Its first append creates it.
   * @param name the key of the log's counter, with a hash tag and at most 1,003 bytes
   * @example const { position } = await client.log('{orders}').appendJson({ type: 'paid', order: 17 });
   */
  log(name: KeyInput, ...none: []): Log {
    checkNoOptions('log', none, '; pass them to append() or read()');
    return new Log(this.#context, this, name);
  }

  /**
   * Yields all keys of a small prefix as they were at one instant: first at once, and then after changes. A state has
   * all of a transaction's writes or none. States may be skipped, but none is older than the previous one.
   * @throws QuorateError `value_too_large` if the prefix exceeds one list page, of at most 1,000 keys and 4 MiB
   * @throws QuorateError if the cluster is unavailable before the first state
   * @throws QuorateError if the last state can no longer be kept current, unless `onStale` is given
   * @example for await (const state of client.snapshots({ prefix: 'config/' })) mode = state.get('config/mode')?.value;
   */
  snapshots(options: SnapshotsOptions): AsyncGenerator<Snapshot, void, void> {
    checkOptions(options, SNAPSHOTS_OPTIONS);
    return new Snapshots(this.#context, this, options).states((item) => ({ ...item, value: item.value! }));
  }

  /**
   * Like `snapshots()`, but parses the values as JSON.
   * @throws SyntaxError if a value is not JSON
   */
  snapshotsJson<T = unknown>(options: SnapshotsOptions & ParseOptions<T>): AsyncGenerator<Snapshot<T>, void, void> {
    checkOptions(options, { ...SNAPSHOTS_OPTIONS, parse: FUNCTION });
    return new Snapshots(this.#context, this, options).states((item) => decodeItem(item, options));
  }

  /**
   * Yields every change of a key or prefix, once and in order per key, and reconnects as needed. Connects when
   * iteration starts; the `synced` event marks the point from which no change is missed. During a long outage, the
   * watch yields `stale`, and `synced` again once it has resumed.
   * @throws QuorateError if the first connection fails, or `cursor_expired` if changes were missed without `initial`
   * @example for await (const event of client.watch({ prefix: 'config/', initial: true })) console.log(event.type);
   */
  watch(options: WatchOptions): AsyncGenerator<WatchEvent, void, void> {
    return new Watch(this.#context, this, options).events();
  }

  /**
   * Like `watch()`, but parses the values as JSON. Skips the put of a value above 4 KiB that has changed again.
   * @throws SyntaxError if a value is not JSON
   * @example for await (const event of client.watchJson<User>({ prefix: 'users/' })) console.log(event);
   */
  watchJson<T = unknown>(options: WatchOptions & ParseOptions<T>): AsyncGenerator<WatchEvent<T>, void, void> {
    checkOptions(options, { ...WATCH_OPTIONS, parse: FUNCTION });
    const { parse, ...watchOptions } = options;
    const watch = new Watch(this.#context, this, watchOptions);
    return watch.endWith(watch.jsonEvents({ parse }));
  }

  /**
   * Creates a lease, and renews it until it is revoked or lost. Keys that are written with it are deleted when it ends.
   * @param options the TTL; the timeout and the signal apply only to the creation
   * @example await using lease = await client.lease({ ttl: '10s' }); await client.put('up/api-1', address, { lease });
   */
  async lease(options: LeaseOptions = {}): Promise<Lease> {
    checkOptions(options, LEASE_OPTIONS);
    return keepLease(this.#context, () => this.grantLease(options), options);
  }

  /**
   * Like `lease()`, for a lease that exists already.
   * @throws QuorateError `lease_not_found` if it has ended
   * @example const { signal } = await client.keepLease(process.env.LEASE);
   */
  keepLease(lease: LeaseInput, options: CallOptions = {}): Promise<Lease> {
    return keepLease(this.#context, () => this.renewLease(lease, options), options);
  }

  /**
   * Creates a lease and does not renew it.
   * @example const { id } = await client.grantLease({ ttl: '1h' });
   */
  async grantLease(options: LeaseOptions = {}): Promise<LeaseGrant> {
    checkOptions(options, LEASE_OPTIONS);
    const near = options.near === undefined ? undefined : checkedKey(options.near, 'key in near');
    return this.#leases.grant(checkedTtlMs('lease', options), options, near);
  }

  /**
   * Restarts the TTL of a lease.
   * @throws QuorateError `lease_not_found` if it has ended
   * @example await client.renewLease(id);
   */
  async renewLease(lease: LeaseInput, options: CallOptions = {}): Promise<LeaseGrant> {
    checkOptions(options, CALL_OPTIONS);
    return this.#leases.renew(checkedLeaseId(lease), options);
  }

  /**
   * Returns the remaining time and the keys of a lease, or null if it has ended.
   * @example const keys = (await client.inspectLease(id))?.keys;
   */
  async inspectLease(lease: LeaseInput, options: CallOptions = {}): Promise<LeaseInfo | null> {
    checkOptions(options, CALL_OPTIONS);
    return this.#leases.inspect(checkedLeaseId(lease), options);
  }

  /**
   * Ends a lease, deletes its keys atomically and releases its locks. Returns false if it had ended, which after a retry
   * can also be the effect of this call.
   * @example await client.revokeLease(id);
   */
  async revokeLease(lease: LeaseInput, options: CallOptions = {}): Promise<boolean> {
    checkOptions(options, CALL_OPTIONS);
    return this.#leases.revoke(checkedLeaseId(lease), options);
  }

  /**
   * Waits for a lock, and renews it until it is released or lost. Waiters are served in order of arrival. Locks are not
   * reentrant.
   * @param name the key that stores the lock, which must differ from the keys of your data
   * @throws QuorateError `conflict` if that key stores something else
   * @throws LockTimeout if it is still taken after `waitMs`
   * @example await using lock = await client.lock('locks/report');
   */
  async lock(name: KeyInput, options: LockOptions = {}): Promise<Lock> {
    return new LockRequest(this.#context, this, this.#lockLeases, name, options).acquire();
  }

  /**
   * Like `lock()`, but returns null instead of waiting.
   * @example const lock = await client.tryLock('locks/report');
   */
  async tryLock(name: KeyInput, options: Omit<LockOptions, 'waitMs' | 'onQueued'> = {}): Promise<Lock | null> {
    checkOptions(options, TRY_LOCK_OPTIONS);
    return new LockRequest(this.#context, this, this.#lockLeases, name, options).tryOnce();
  }

  /**
   * Runs `work` while holding a lock, then releases it.
   * @throws LockLost if the lock was lost before `work` finished
   * @example await client.withLock('locks/report', ({ signal, token }) => writeReport(token, signal));
   */
  async withLock<T>(name: KeyInput, work: (lock: Lock) => T | Promise<T>, options: LockOptions = {}): Promise<T> {
    checkType('work', work, FUNCTION);
    const lock = await new LockRequest(this.#context, this, this.#lockLeases, name, options).acquire();
    return lock.runAndRelease(work);
  }

  /**
   * Returns the holder of a lock and the number of its waiters, or null if it has neither.
   * @example const waiters = (await client.inspectLock('locks/report'))?.waiters ?? 0;
   */
  async inspectLock(name: KeyInput, options: CallOptions = {}): Promise<LockInfo | null> {
    checkOptions(options, CALL_OPTIONS);
    return this.#leases.inspectLock(checkedKey(name, 'name'), options);
  }

  /**
   * Returns the leader election that is stored in the key `name`.
   * @example const leadership = await client.election('leaders/scheduler').campaign(hostname());
   */
  election(name: KeyInput, ...none: []): Election {
    checkNoOptions('election', none, '; pass them to campaign()');
    return new Election(this.#context, this, this.#lockLeases, name);
  }

  /** The id of the cluster that this client uses. Null before the first response, unless the option is set. */
  get clusterId(): string | null {
    return this.#context.identity.id;
  }

  /** A session token that covers everything this client has written or read. Null before the first response. */
  get sessionToken(): string | null {
    return this.#context.session.token;
  }

  /**
   * Makes this client's reads with `consistency: 'session'` also see what another client has seen.
   * @param token the other client's `sessionToken`
   * @throws QuorateError `invalid_argument` if the token is malformed
   * @example reader.joinSession(writer.sessionToken);
   */
  joinSession(token: string | null): void {
    checkType('token', token, ['string', 'null']);
    if (token !== null) this.#context.session.join(token);
  }

  /**
   * Ends pending calls and watches, stops all renewals and closes connections. Nothing is sent afterwards, so await
   * pending calls and release locks first. A pending write that may have been applied rejects with `OutcomeUnknown`, and
   * every other or later call with an `AbortError`.
   * @example client.close();
   */
  close(): void {
    this.#context.close();
  }
}
